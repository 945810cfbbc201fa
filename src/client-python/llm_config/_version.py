"""The package version. The API is versioned separately, in the URL path."""

__version__ = "0.6.0"
