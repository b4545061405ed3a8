#!/bin/sh
# Build a release into dist/. The wheel is built from the sdist. Dependencies are downloaded with the versions and
# hashes of requirements.lock, which the tests ran with.
set -eu
cd "$(dirname "$0")/.."
tools=.venv-tools/bin
export PIP_DISABLE_PIP_VERSION_CHECK=1

rm -rf dist build/release
"$tools/python" -m build --quiet --outdir dist .
mkdir -p build/release
grep -oE '^[^ #]+==[^ ;]+' requirements.lock >build/release/versions.txt
"$tools/pip" download -q --only-binary :all: -c build/release/versions.txt -d dist/wheelhouse dist/*.whl

for wheel in dist/wheelhouse/*.whl; do
    pin=$(basename "$wheel" | awk -F- '{ print $1 "==" $2 }')
    hash=$(sha256sum "$wheel" | cut -c1-64)
    if [ "${pin%==*}" != stressor ] && ! grep -q "sha256:$hash" requirements.lock; then
        echo "dist: $wheel is not the file that requirements.lock names" >&2
        exit 1
    fi
    echo "$pin --hash=sha256:$hash"
done >dist/requirements.txt

"$tools/python" -m venv --without-pip build/release/venv
"$tools/pip" --python build/release/venv/bin/python install -q --no-compile --no-index \
    --find-links dist/wheelhouse --require-hashes -r dist/requirements.txt
"$tools/cyclonedx-py" environment --output-reproducible -o dist/sbom.cdx.json build/release/venv

# The load image needs a builder, a Debian mirror and a Go proxy. STRESSOR_IMAGE_BASE replaces its base image.
build/release/venv/bin/stressor image build --output dist/stressor-load.tar.gz \
    ${STRESSOR_IMAGE_BASE:+--base "$STRESSOR_IMAGE_BASE"} >/dev/null ||
    echo "dist: dist/ has no load image, for the reason above. The rest of it is complete" >&2
ls dist
