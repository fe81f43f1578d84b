"""A two-node Kubernetes with JupyterHub and the REITOS chart; see docs/internals/testing.md."""
