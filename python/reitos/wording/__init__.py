"""Messages for users, as codes with fields (messages/README.md).

This package imports nothing else of REITOS. The start-up hook of a command needs it in every Python process,
also in one that cannot load the engine.
"""
