"""The report as one HTML file: `timeline` thins readings out, `charts` and `figures` say where
things are drawn, `render` fills the template. Everything is drawn here; the script only zooms."""
