#!/bin/sh
# go test runs the compiler and the linker through this script. Go's build cache has no test programs, and linking
# them takes a quarter of the CPU time of `make test`. So this keeps the last one of each package under its build ID,
# which the go command derives from all inputs of the link.

# Without garbage collection the tools are a fifth faster.
export GOGC=off GOMEMLIMIT=2GiB
[ "${1##*/}" = link ] || exec "$@"

id= out= previous= variant=plain
for arg; do
	[ "$previous" != -o ] || out=$arg
	case $arg in
	-buildid=*) id=${arg#*=} ;;
	-race) variant=race ;;
	esac
	previous=$arg
done
[ -n "$id" ] && [ -n "$out" ] || exec "$@"

dir=${CLEAVE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/cleave}/tests/$TOOLEXEC_IMPORTPATH/$variant
kept=$dir/${id%%/*}.test
program=$out.d/${out##*/}
mkdir -p "$out.d" || exit
place() { ln "$1" "$2" || cp "$1" "$2"; }
if ! place "$kept" "$program" 2>/dev/null; then
	"$@" && mv "$out" "$program" || exit
	# A cache that is full or read-only only costs time.
	{ mkdir -p "$dir" && rm -f "$dir"/* && place "$program" "$dir/$$" && mv "$dir/$$" "$kept" || rm -f "$dir/$$"; } 2>/dev/null
fi
# The go command hashes the linker's output and writes to it, so it gets a script that starts the program.
printf '%s\n' '#!/bin/sh' 'exec "$0.d/${0##*/}" "$@"' >"$out" && chmod +x "$out"
