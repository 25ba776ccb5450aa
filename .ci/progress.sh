# shellcheck shell=bash
# Says which stage of a long command runs, how far it is, and how long its steps took. Cargo shows its own progress on a terminal.
# Sourced by ./ci.

stage=0 stages=0 stage_name='' stage_began=0
# Each is "SECONDS WHAT".
stage_times=() step_times=()

plan_stages() { stages=$1; } # COUNT

# A command that has planned no stages says nothing.
next_stage() { # WHAT
    [ "$stage" -lt "$stages" ] || return 0
    end_stage
    stage=$((stage + 1)) stage_name=$1 stage_began=$SECONDS
    say "stage $stage of $stages, after $((SECONDS / 60)) min: $1"
}

end_stage() {
    [ -z "$stage_name" ] || stage_times+=("$((SECONDS - stage_began)) $stage_name")
    stage_name=''
}

# Runs a command in this shell, and adds its duration to `step_times`.
timed() { # WHAT COMMAND...
    local step_began=$SECONDS step_status=0
    "${@:2}" || step_status=$?
    step_times+=("$((SECONDS - step_began)) $1")
    return "$step_status"
}

print_stage_times() {
    end_stage
    printf '%s\n' "${stage_times[@]}" | print_times 'minutes of each stage:'
}

print_step_times() { # TITLE
    printf '%s\n' "${step_times[@]}" | sort -rn | print_times "$1"
}

# Prints the lines "SECONDS WHAT" of standard input as a table. Steps that took less than a second are left out.
print_times() { # TITLE
    awk -v title="$1" '$1 > 0 {
        if (!printed++) print "ci: " title
        seconds = $1; sub(/^[0-9]+ /, "")
        printf "ci: %5d:%02d  %s\n", seconds / 60, seconds % 60, $0
    }' >&2
}

# Copies standard input, whose first number is that of the steps. Each line that matches PATTERN ends a step.
# A terminal also gets a last line with the count and an estimate of the time that is left.
show_progress() { # PATTERN
    [ -t 1 ] || { cat; return; }
    local line all='' ended=0 began=$SECONDS
    while IFS= read -r line; do
        printf '\r\e[K%s\n' "$line"
        if [ -z "$all" ]; then
            [[ ! $line =~ [0-9]+ ]] || all=${BASH_REMATCH[0]}
        elif [[ $line =~ $1 ]]; then
            ended=$((ended + 1))
        fi
        [ "$ended" -eq 0 ] || [ "$ended" -ge "$all" ] ||
            printf '%d of %d, about %d min left' "$ended" "$all" $(((SECONDS - began) * (all - ended) / ended / 60 + 1))
    done
    printf '\r\e[K'
}
