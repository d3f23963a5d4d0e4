#!/usr/bin/env bash
# Walks through the jobs that operators do with zk, each with what has to come of it. Wants zk in PATH, in ZK_SERVERS a
# server and an empty chroot, in OTHER another server, and in FILES the data folder of a server that is not running.
# The tests run it on a server in memory and on a real one.
set -euo pipefail

# Compares what a command prints with what is expected.
prints() {
    local expected=$1 printed
    shift
    printed=$("$@") || { echo "$*: exit code $?" >&2; exit 1; }
    [ "$printed" = "$expected" ] || { printf '%s\n  printed: %s\n  expected: %s\n' "$*" "$printed" "$expected" >&2; exit 1; }
}

# Checks the exit code of a command that must fail.
fails() {
    local expected=$1 code=0
    shift
    "$@" >/dev/null 2>&1 || code=$?
    [ "$code" = "$expected" ] || { echo "$*: exit code $code, not $expected" >&2; exit 1; }
}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# One node.
prints /config/db zk create -p /config/db host=db1
prints host=db1 zk get /config/db
fails 4 zk create /config/db
fails 4 zk set --version 7 /config/db x
fails 2 zk set /config/db --versoin=3
fails 1 zk set /config/db - </dev/null
EDITOR="sh -c 'echo host=db2 > \"\$0\"'" zk edit /config/db
prints host=db2 zk get /config/db

# Waiting, and being told.
zk wait /config/db --data host=db2
# The timeout also limits connecting, so it leaves time for that.
fails 124 zk wait /config/none --timeout 5s
zk watch /config -n 1 -- sh -c "echo \"\$ZK_EVENT\" > '$work/event'" 2>"$work/watching" &
until grep -q watching "$work/watching"; do kill -0 $!; sleep 0.01; done
zk create /config/new >/dev/null
wait $!
prints NodeChildrenChanged cat "$work/event"

# Many nodes.
prints $'/config\n/config/db\n/config/new' zk ls -R /config
prints /config/db zk find / --name 'd*' --data db2
prints "$(printf '%10s %7s %s' 8 3 /config)" zk du /config -d 0
zk cp -r /config /before
zk set /config/db host=db3
prints "~ /db \"host=db2\" -> \"host=db3\"" sh -c "zk diff /before /config || true"
fails 4 zk diff /before /config
prints $'/before/db\n/before/new' zk rm -n /before/db /before/new
zk mirror /config /before
zk diff /config /before
zk export /config >"$work/config.json"
zk import /restored "$work/config.json"
zk diff /config /restored
printf '/restored/db\n/restored/new\n/restored/none\n' | zk rm -f -
zk mv /before /earlier
zk rm -r /restored /earlier
printf "check /config/db\nset /config/db 'host=db4' # as in a shell\n" | zk multi
prints host=db4 zk get /config/db

# Another ensemble.
zk mirror /config /moved --other "$OTHER"
zk diff /config /moved --other "$OTHER"
prints host=db4 zk -s "$OTHER" get /moved/db

# Who may do what, and how much.
zk acl set /config/new "digest:$(zk digest bob:secret):r" world:anyone:ca
fails 5 zk get /config/new
ZK_AUTH=digest:bob:secret zk get /config/new
zk quota /config --nodes 10
prints "nodes 3, limit 10, hard limit none" sh -c 'zk quota /config | head -n 1'
zk quota /config --delete

# One at a time.
zk lock /locks/job -- sh -c "zk lock --show /locks/job > '$work/holder'"
grep -q '^holds since ' "$work/holder"

# Many commands in one session, and paths for the shell.
prints $'/config\nhost=db4' zk shell <<'LINES'
cd config
pwd
get db
LINES
# A completion gives up after two seconds, which a busy machine can exceed.
complete_once() { zk complete --literal -- "$1"; }
completions() { complete_once "$1" || complete_once "$1" || complete_once "$1"; }
prints $'/config/db\n/config/new' completions "zk get /config/"

# The past.
zk log --path /config/db "$FILES" 2>/dev/null | grep -q 'delete /config/db, was "host=db2"'
zk snapshot "$FILES" --at 0x8 --export >"$work/past.json"
zk import /past "$work/past.json"
prints host=db1 zk get /past/config/db

echo "all of it works"
