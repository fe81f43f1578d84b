"""How REITOS changes Python and libraries: the registry of patches, and the hooks of imports."""
