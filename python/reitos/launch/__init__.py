"""Starts kernels, by forking or in a new interpreter. zygote.py is the entry point.

These modules run on Python 3.8 too, and import nothing else from `reitos`, which may not be loadable.
"""
