"""One package per phase kind. `registry` lists them."""
