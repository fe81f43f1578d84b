unit_tests += {
  'tests/saving/history/test_forget.c': history,
  'tests/saving/history/test_retention.c': history,
  'tests/saving/mirror/test_mirror_merge.c': mirror,
  'tests/saving/state/test_pages.c': state,
  'tests/saving/state/test_state_diff.c': state,
  'tests/saving/state/test_state_edit.c': state,
  'tests/saving/state/test_state_image.c': state,
  'tests/saving/state/test_state_stream.c': state,
  'tests/saving/state/test_state_tree.c': state,
  'tests/saving/store/test_piece_writer.c': store,
  'tests/saving/store/test_store.c': store,
  'tests/saving/store/test_store_damage.c': store,
  'tests/saving/store/test_store_kill.c': store,
}
fuzz_targets += {
  'tests/saving/mirror/fuzz_mirror.c': mirror,
  'tests/saving/state/fuzz_input_archive.c': state,
  'tests/saving/state/fuzz_state_image.c': state,
  'tests/saving/state/fuzz_state_reference.c': state,
  'tests/saving/state/fuzz_state_stream.c': state,
  'tests/saving/state/fuzz_state_tree.c': state,
  'tests/saving/store/fuzz_pack.c': store,
}
