"""`reitos runs export`: writes a saved variable in a form that loads without REITOS. Start with command.py."""
