"""A two-node Kubernetes with JupyterHub and the REITOS chart; see tests/README.md."""
