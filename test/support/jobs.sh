# shellcheck shell=bash
# Runs commands in parallel, each with its output in a log of its own.
#
# The caller sets job_logs to a directory and job_slots to the number of jobs
# that may run at once.  It also defines job_finished NAME STATUS SECONDS LOG,
# which is called in the main shell as each job ends.

declare -A job_names=() job_started=()

# A pipe that never has input.  Waiting on it is far cheaper than starting sleep.
exec {job_silence}<> <(:)

# job_start NAME COMMAND...: waits for a free slot, then starts the command.
job_start()
{
    jobs_wait $((${job_slots:?} - 1))
    (
        # The shell makes background commands ignore these signals.
        trap - INT QUIT
        "${@:2}"
    ) >"${job_logs:?}/${1//\//_}.log" 2>&1 &
    job_names[$!]=$1
    job_started[$!]=$SECONDS
}

# jobs_wait COUNT: returns when at most that many jobs are running.  It polls,
# because "wait -n" can miss a job that has already ended.
jobs_wait()
{
    local pid name status

    while [ "${#job_names[@]}" -gt "$1" ]; do
        read -rt 0.2 -u "$job_silence" || true
        for pid in "${!job_names[@]}"; do
            kill -0 "$pid" 2>/dev/null && continue
            name=${job_names[$pid]} status=0
            wait "$pid" || status=$?
            unset "job_names[$pid]"
            job_finished "$name" "$status" $((SECONDS - job_started[$pid])) \
                "$job_logs/${name//\//_}.log"
        done
    done
}
