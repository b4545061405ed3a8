"""Settings, and the YAML loader and value parsers that inventories and phase files share."""
