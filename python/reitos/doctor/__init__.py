"""The GPU checks of `reitos doctor --gpu`. Internal; src/cli/commands/admin/doctor.c is the only caller."""
