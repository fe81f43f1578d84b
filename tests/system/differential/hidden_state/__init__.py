"""Tests the verification of continued runs, with and without state that a savepoint lacks."""
