"""Recognizes cells that contain only a `%reitos` command."""

import re

# A cell of nothing else changes nothing that a version would hold.
ONLY_COMMAND = re.compile(
    r"\s*%reitos[ \t]+(?!exclude|include|on\b|open|keep|forget|restore|recompute\b.*--yes)[^\n]*\s*")
