"""The GPU checks of `reitos doctor --gpu`. Internal; src/cli/commands/doctor.c is the only caller."""
