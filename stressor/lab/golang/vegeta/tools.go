//go:build tools

// Package tools keeps vegeta's modules in go.mod and go.sum.
package tools

import _ "github.com/tsenart/vegeta/v12"
