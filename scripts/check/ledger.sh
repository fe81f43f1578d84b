# The record from which `make check-all` resumes. Sourced; does nothing unless CHECK_LEDGER names the file.
# A line has a stage, a part that passed and the commit, separated by tabs. The part is a test file, or "all"
# for the whole stage. tests/lib/ledger.py adds the files that pytest runs.
# shellcheck shell=sh

# ledger_has STAGE PART
ledger_has() {
    [ -f "${CHECK_LEDGER:-}" ] &&
        awk -F '\t' -v stage="$1" -v part="$2" '$1 == stage && $2 == part { found = 1 } END { exit !found }' \
            "$CHECK_LEDGER"
}

# ledger_add STAGE PART
ledger_add() {
    if [ -n "${CHECK_LEDGER:-}" ]; then
        printf '%s\t%s\t%s\n' "$1" "$2" "$CHECK_COMMIT" >>"$CHECK_LEDGER"
    fi
}

ledger_print() {
    [ -f "${CHECK_LEDGER:-}" ] || return 0
    printf '\n%-24s %-18s %s\n' Stage "Passed at" Part
    awk -F '\t' '
        { key = $1 FS $3 }
        !(key in files) { order[++count] = key; files[key] = 0 }
        $2 == "all" { is_whole[key] = 1 }
        $2 != "all" { files[key]++ }
        END {
            for (i = 1; i <= count; i++) {
                key = order[i]
                split(key, field, FS)
                part = files[key] (files[key] == 1 ? " file" : " files")
                if (key in is_whole) part = files[key] ? part ", which completed it" : "all"
                printf "%-24s %-18s %s\n", field[1], field[2], part
            }
        }' "$CHECK_LEDGER"
}
