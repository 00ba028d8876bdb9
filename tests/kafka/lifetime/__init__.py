"""A cluster with all kinds of topics over its lifetime: through an upgrade, and for hours."""
