# The times that scripts/check.sh prints at its end. Sourced; $results is the folder of the reports.
# A stage's CPU time is the whole machine's, so it includes other programs. A file's is that of its tests.
# shellcheck shell=sh disable=SC2154

machine_cpu_seconds() {
    awk -v ticks="$(getconf CLK_TCK)" '$1 == "cpu" { print int(($2 + $3 + $4 + $7 + $8) / ticks) }' /proc/stat
}

profile_start() {
    profile_stages=''
    CHECK_DURATIONS=$(mktemp "$results/durations.XXXXXX") # stages append the times of their tests
    export CHECK_DURATIONS
}

# profile_add STAGE OUTCOME WALL CPU
profile_add() {
    profile_stages="$profile_stages$(printf '%8d %8d  %s: %s' "$3" "$4" "$1" "$2")
"
}

profile_print() {
    files=$(awk -F '\t' '
        { sub(/::.*/, "", $3); wall[$3] += $1; cpu[$3] += $2 }
        END { for (file in wall) printf "%8.0f %8.0f  %s\n", wall[file], cpu[file], file }' \
        "$CHECK_DURATIONS" | sort -k 2,2nr)
    rm "$CHECK_DURATIONS"
    if [ -n "$files" ]; then
        echo "$files" >"$results/files.txt"
        printf '\n%8s %8s  %s\n' "Wall, s" "CPU, s" "Test file (all are in $results/files.txt)"
        echo "$files" | sed -n 1,20p
    fi
    printf '\n%8s %8s  %s\n%s' "Wall, s" "CPU, s" Stage "$profile_stages"
}
