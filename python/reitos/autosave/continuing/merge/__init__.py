"""Keeps what later cells changed when a savepoint is loaded (docs/internals/design.md).

Start with later_changes.py. variables.py has the rules for one variable.

Unless the kernel still stands at the savepoint's parent, the present state is first saved as a *marker*. That
version is the parent of the continued cell's versions. A crash restores it, and an undo steps over it. After a
refusal the kernel returns to the marker's parent, so the refused options are forgotten.

The versions of other cells form *steps*, which are applied in order. A cell that has run again replaces its
step, so its changes are not made twice. If versions were pruned, the loop wins for each variable that it
assigns or operates on, unless a remaining cell has assigned that variable.

After an interrupt, no version shows that the loop trains an object which the cell has made. Such an object
counts as trained if it leads to a weight, or is an instance of the user's class that the loop calls or edits or
that has traces of use. Nothing is written into a trained object, unless the savepoint was opened.

Library state is merged like a variable. No step removes an entry of it, because the savepoint's objects need
the state with which they were made. A new object stays the present one, so it need not be saveable. Its
references to replaced variables are redirected (references.py), except in native objects and generators.
"""
