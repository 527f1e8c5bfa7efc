# sh reads this from stdin on a host. It is one command that never returns, so that sh takes nothing that follows for a command.
{
	say() { printf '\n%s%s\n' '@MARKER@' "$*"; }
	fail() {
		say fail "$(printf %s "$*" | tr '\n' ' ')"
		exit 1
	}
	# intact reports whether a copy runs here and has our hash. It leaves what the copy has printed in $said.
	intact() { said=$("$1" @VERB@ hash 2>&1 </dev/null) && [ "$said" = @HASH@ ]; }
	say begun >&2

	system=$(uname -sm)
	case $system in
	@SYSTEM@*) case $system in @MACHINE@) ;; *) false ;; esac ;;
	*) false ;;
	esac || {
		# The new shell reads this script again, with the values for another binary.
		say platform "$system"
		exec sh
	}

	case $system:${XDG_CACHE_HOME-} in
	Darwin*) cache=$HOME/Library/Caches/weir/bin ;;
	*:/*) cache=$XDG_CACHE_HOME/weir/bin ;;
	*) cache=$HOME/.cache/weir/bin ;;
	esac
	dir=$cache/@HASH@
	touch -c "$dir" 2>/dev/null

	if ! intact "$dir/weir"; then
		# The three programs that were used last stay, this one included. A node that runs does not need its file.
		said=$({ umask 077 && mkdir -p "$dir"; } 2>&1) || fail "it cannot store this program in $cache: ${said##*: }"
		ls -t "$cache" | grep -x '[0-9a-f]\{32\}' | grep -vx @HASH@ | tail -n +3 | while read -r old; do rm -rf "${cache:?}/$old"; done
		find "$cache" -name 'part.*' -mmin +60 -exec rm -rf {} + 2>/dev/null

		part=$(mktemp -d "$cache/part.XXXXXX" 2>&1) || fail "it cannot store this program in $cache: ${part##*: }"
		trap 'rm -rf "$part"; rmdir "$dir" 2>/dev/null' EXIT
		trap 'exit 1' HUP PIPE TERM
		say need
		said=$({ head -c @BYTES@ >"$part/weir" && chmod 700 "$part/weir"; } 2>&1) ||
			fail "it cannot store this program in $cache: ${said##*: }"
		[ -x "$part/weir" ] || fail "it does not allow programs in $cache (noexec): set XDG_CACHE_HOME there to another directory"
		intact "$part/weir" || fail "this program does not run there: ${said#"$part/weir: "}"
		said=$({ mkdir -p "$dir" && mv -f "$part/weir" "$dir/weir"; } 2>&1) || fail "it cannot store this program in $cache: ${said##*: }"
		rmdir "$part"
		trap - EXIT HUP PIPE TERM
	fi
	exec "$dir/weir" @VERB@
	exit 1
}
