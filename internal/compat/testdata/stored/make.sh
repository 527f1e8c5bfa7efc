#!/bin/sh
# make.sh RELEASE PROGRAM [RUN...] has the program of a release begin some runs, kills each half way, and packs what it left as
# RELEASE-RUN.tar.gz beside this script. It needs Linux, GNU tar, curl, rev, sqlite3, strace, node, python3 and python-with-pyarrow.
# Nothing that the program wrote is edited. The runs with a server also need Go, minio, kcat and Debian's pg_virtualenv.
#
# The log names inputs and outputs by their absolute paths. So the pipeline file is given as /proc/self/cwd/p.yaml, which is the
# same path in every directory. With a data directory a partition has the name of its node, not of the host.
set -eu
release=$1 weir=$(realpath "$2") here=$(realpath "$(dirname "$0")")
shift 2
if [ $# = 0 ]; then
	set -- start follow glob up
	case $release in
	0.1.0) ;;
	0.2.0) set -- "$@" whole jobs ;;
	0.3.0) set -- "$@" whole jobs ledger backup sums s3 kafka table query ;;
	*)
		set -- "$@" whole jobs ledger backup sums s3 kafka table query run-sums up-sums run-result up-result run-dedupe up-dedupe \
			run-parts run-total start-total window schedule backlog
		[ "$release" = 0.4.0 ] || set -- "$@" run-answers start-answers run-journal start-journal run-receipts run-chain
		case $release in
		0.4.0 | 0.5.0) ;;
		0.6.0) set -- "$@" run-files run-breaker ;; # No other release stores the breaker's state.
		0.7.0) set -- "$@" run-files run-side-effects run-endpoint full-backup ;;
		0.8.0) set -- "$@" run-files run-side-effects run-endpoint full-backup run-document glob-backup ;;
		*)
			set -- "$@" run-files run-side-effects run-endpoint full-backup run-document glob-backup \
				run-function run-patches watch-patches follow-patches
			[ "$release" = 0.9.0 ] || set -- "$@" run-update run-stale run-restart
			case $release in
			0.9.0 | 0.10.0) ;;
			*) set -- "$@" run-slices run-inputs run-input-publication run-publication ;;
			esac
			case $release in
			0.9.0 | 0.10.0 | 0.11.0) ;;
			*) set -- "$@" run-reads run-function-journal run-function-remember ;;
			esac
			case $release in
			0.9.0 | 0.1[012].0) ;;
			*) set -- "$@" run-buffers-journal run-buffers-remember s3-owner ;;
			esac
			;;
		esac
		;;
	esac
fi
top=$(mktemp -d) pid=
trap '[ -z "$pid" ] || halt; rm -rf "$top"' EXIT
export XDG_RUNTIME_DIR="$top"

# halt kills all nodes at once.
halt() {
	kill -KILL "$pid" $(find d -name lock -exec cat {} +) 2>/dev/null || true
	wait "$pid" || true
	pid=
}

# await COMMAND... runs a command until it succeeds.
await() {
	for _ in $(seq 1500); do
		"$@" >/dev/null 2>&1 && return
		sleep 0.2
	done
	echo "make.sh: $run: gave up on: $*" >&2
	exit 1
}

# lines N prints N long lines. The program of the role work refuses those that say bad, and waits at those that say held or late,
# each while a file of that name is there. So the tap's position stays before the held line, and the sink gets lines behind it.
# After "lines N 0.5" all lines behind the held one are late. That is for runs that may repeat what arrived behind the position.
lines() {
	seq "$1" | awk -v n="$1" -v early="${2:-0.8}" '{
		word = $1 == n / 10 || $1 == n / 4 ? "bad" : $1 == n / 2 ? "held" : $1 > n * early ? "late" : "good"
		printf "%d %s %0400d\n", $1, word, 0
	}'
}

# pipeline GRAPH ROLE... writes p.yaml.
pipeline() {
	printf 'pipeline: p\ngraph: %s\nroles:\n  work: {exec: [sh, work.sh], procs: 4}\n' "$1" >p.yaml
	shift
	printf '  %s\n' "$@" >>p.yaml
	cat >work.sh <<-'END'
		text=$(cat)
		printf '%s\n' "$text" | cut -d ' ' -f 1 >>worked
		for word in held late; do
		  case $text in *$word*) while test -e $word; do sleep 1; done ;; esac
		done
		case $text in *bad*) if test -e bad; then echo 'a bad line' >&2; exit 65; fi ;; esac
		printf '%s\n' "$text"
	END
	touch bad held late
}

# start FLAG... starts one node with the roles in, work and out.
start() {
	[ -e secret ] || (umask 077 && "$weir" cluster secret >secret)
	"$weir" start --listen 127.0.0.1:0 --secret-file secret --data-dir d --file /proc/self/cwd/p.yaml --role in --role work --role out "$@" &
	pid=$!
}

# begin run|up FLAG... runs the pipeline with that verb. These record the time of their input, which the tests restore.
begin() {
	touch -d @1700000000 in.txt
	"$weir" "$@" /proc/self/cwd/p.yaml --data-dir d &
	pid=$!
}

# documents N prints the lines as JSON.
documents() {
	lines "$1" | sed 's/^\([0-9]*\) \(.*\)/{"i":\1, "text":"\2"}/'
}

# stepped TAP STEP SINK writes a pipeline without dead letters. Its role gate holds the step's output while the file closed is there.
stepped() {
	pipeline 'in -> work -> step -> gate -> out' "in: {tap: $1}" "step: {$2}" "out: {sink: {file: '$3'}}" \
		"gate: {sh: 'touch gated; while test -e closed; do sleep 1; done; cat'}"
	rm bad
}

# signed N GRAPH WORK ROLE... writes the numbers up to N as input, and p.yaml. WORK is further keys of the role work, whose program
# appends the word in the file .author to each number. Tests change that word, so an output shows which run has computed it.
# The name is hidden, so that the change is no edit.
# The program waits at number 1 while the file held exists, and takes 10 ms for each number above the one in the file slow.
signed() {
	seq "$1" >in.txt
	printf 'pipeline: p\ngraph: %s\nroles:\n  work: {exec: [sh, work.sh], %s}\n' "$2" "$3" >p.yaml
	shift 3
	printf '  %s\n' "$@" >>p.yaml
	cat >work.sh <<-'END'
		read -r author <.author
		if test -e slow; then read -r slow <slow; fi
		while read -r n; do
		  echo "$n" >>worked
		  while test "$n" = 1 && test -e held; do sleep 1; done
		  if test "$n" -gt "${slow:-$n}"; then sleep 0.01; fi
		  echo "$n $author"
		done
	END
	echo release >.author
}

# add_files FIRST LAST adds a file with its own number to the directory in, for each number in that range.
add_files() {
	mkdir -p in new
	for n in $(seq "$1" "$2"); do echo "$n" >"new/$n"; done
	touch -d @1700000000 new/*
	mv new/* in
}

# killed_before_rename FILE FLAG... runs the pipeline, and kills it just before it renames something to that file.
killed_before_rename() {
	file=$1
	shift
	! strace --follow-forks --output /dev/null --trace-path "/proc/self/cwd/$file" --trace /^rename \
		--inject /^rename:error=EIO:signal=KILL "$weir" run /proc/self/cwd/p.yaml --data-dir d "$@"
}

# has_lines N FILE succeeds if the file has N lines.
has_lines() {
	[ "$(wc -l <"$2")" -eq "$1" ]
}

# has_chain succeeds if the progress in out.db is a chain of two full rows and at least one more.
has_chain() {
	[ "$(sqlite3 out.db "SELECT sum(length(seen) >= 16384) >= 2 AND sum(length(seen) > 0) >= 3 FROM weir_seen")" = 1 ]
}

# twice N COMMAND... has a run over N documents killed at the held line, and continued up to the late ones with a closed gate.
# A store that is opened again writes its log into a table. So it then has both, and output that is not acked.
twice() {
	last=$(($1 * 7 / 10))
	shift
	"$@"
	await test -s out.txt
	settle
	halt
	mv held closed
	rm gated
	case $release-$1 in
	0.?.0-* | 0.1[01].0-* | *-start) "$@" ;;
	*) "$@" --resume ;; # The gate names the new file, which is an edit.
	esac
	await grep -q ":$last," worked
	await test -e gated
	settle
}

# snapshot adds entries to the log until the node has made a snapshot of all before them.
snapshot() {
	route=pipelines/p/ body=
	[ "$release" != 0.1.0 ] || route='' body='{\"name\":\"p\"}'
	for _ in $(seq 700); do
		for verb in pause resume; do
			printf 'next\nfail\nunix-socket %s\nurl http://localhost/v1/%s\njson "%s"\n' "$top"/weir/*.sock "$route$verb" "$body"
		done
	done | sed 1d | curl --silent --show-error --fail-early --config - >/dev/null
	await grep -q 'snapshot meta' d/log
}

# halfway LINE FILE waits until the file has that line, there are two dead letters, and the run has settled.
halfway() {
	await sh -c "grep -q '^$1 ' $2"
	await sh -c "'$weir' dead list | grep -c p/work | grep -qx 2"
	settle
}

# settle waits until the log has the tap's position, which it gets each second.
settle() {
	sleep 10
	# A voter saves its copy of the State at a pause, and not at each position. Without this the next run would begin at an older
	# position whenever its election is slow.
	await "$weir" pause p
	await "$weir" resume p
	sleep 5
}

for run; do
	# A run that needs a server calls this script again, under a command that provides one.
	case ${SERVED:-}$run in
	s3 | s3-owner | kafka)
		SERVED=1 TMPDIR=$top go run -C "$here" weir/internal/servertest/withservers sh "$here/make.sh" "$release" "$weir" "$run"
		continue
		;;
	table | query) # pg_virtualenv gives each server the same name, so make only one of these at a time
		SERVED=1 pg_virtualenv -t -i --auth-local=scram-sha-256 sh "$here/make.sh" "$release" "$weir" "$run"
		continue
		;;
	esac
	mkdir "$top/$run"
	cd "$top/$run"
	rm -rf "$top/weir"
	case $run in
	start) # lines of a file; the position is in a snapshot
		lines 60 >in.txt
		pipeline 'in -> work -> out' 'in: {tap: {file: in.txt}, records: line}' 'out: {sink: {file: out.txt}}'
		start
		halfway 48 out.txt
		snapshot
		;;
	follow) # the position has an inode, and the unpacked file has another one
		lines 60 >in.txt
		pipeline 'in -> work -> out' 'in: {tap: {file: in.txt, follow: true}}' 'out: {sink: {file: out.txt}}'
		start
		halfway 48 out.txt
		;;
	glob) # the position is in the second of three files
		lines 60 | split -l 20 - in.
		case $release in
		0.1.0 | 0.2.0) ;;
		*) cat in.ac >>in.ab && rm in.ac ;; # Later positions take an unpacked file behind them for changed input, so there is none.
		esac
		pipeline 'in -> work -> out' 'in: {tap: {glob: in.*}, records: line}' 'out: {sink: {file: out.txt}}'
		start
		halfway 48 out.txt
		;;
	up) # blocks, on several nodes
		lines 1000 >in.txt
		pipeline 'in -> work -> out' 'in: {tap: {file: in.txt}}' 'out: {sink: {file: out.txt}}'
		begin up
		halfway 700 out.txt
		;;
	whole)
		lines 60 >in.txt
		pipeline 'in -> work -> all -> out' 'in: {tap: {file: in.txt}, records: line}' 'all: {sh: sort -n, mode: whole}' 'out: {sink: {file: out.txt}}'
		start --role all
		halfway 48 '$(find d/whole -name input.0) /dev/null'
		;;
	jobs) # a token and a job of each state in a snapshot (1), and in the entries behind it (2)
		pipeline 'in -> work -> out' 'in: {tap: jobs}' 'out: {sink: result}'
		start
		await sh -c "'$weir' status | grep -q '^p  *running'"
		for n in 1 2; do
			"$weir" token create "kept$n" --can read >"kept$n.token"
			"$weir" token create "revoked$n" --can read >"revoked$n.token"
			"$weir" token revoke "revoked$n"
			"$weir" submit p "{\"good\":$n}" --id "good$n" --wait
			"$weir" submit p "{\"bad\":$n}" --id "bad$n" --wait && exit 1
			"$weir" submit p "{\"held\":$n}" --id "held$n"
			[ $n = 2 ] || snapshot
		done
		;;
	ledger) # the position is in log.a, and only the ledger says that an earlier pass has read log.b; ledgers and compress need rules 1
		lines 60 0.5 | head -n 20 >log.b
		pipeline 'in -> work -> out' 'in: {tap: {glob: log.*, watch: true}, records: line}' 'out: {sink: {file: out.txt}}'
		echo 'edges: {in -> work: {compress: zstd}}' >>p.yaml
		start
		halfway 20 out.txt
		lines 60 0.5 | tail -n 40 >new
		mv new log.a
		halfway 29 out.txt
		;;
	backup) # of the data directory only the dead letters are kept
		lines 60 0.5 >in.txt
		pipeline 'in -> work -> out' 'in: {tap: {file: in.txt}, records: line}' 'out: {sink: {file: out.txt}}'
		start
		halfway 29 out.txt
		"$weir" cluster backup backup
		halt
		mv d/dead.db .
		rm -r d
		;;
	sums) # each line is a group of an aggregate, and comes out only if all its results are right
		spool='copies: 1, ' # Otherwise releases with shards keep the sums in their store.
		[ "$release" != 0.3.0 ] || spool=
		lines 60 >in.txt
		pipeline 'in -> work -> fields -> sums -> text -> out' 'in: {tap: {file: in.txt}, records: line}' \
			"fields: {parse: {regex: '(?P<line>(?P<i>[0-9]+) .*)', numbers: [i]}}" \
			"sums: {${spool}aggregate: {by: {i: .i, line: .line}, into: {n: count, sum: sum(.i), min: min(.i), max: max(.i), mean: mean(.i)}}}" \
			"text: {jq: 'select([.n, .sum, .min, .max, .mean] == [1, .i, .i, .i, .i]) | .line', raw: true}" 'out: {sink: {file: out.txt}}'
		start --role fields --role sums --role text
		halfway '.*"48' '$(find d/whole -name input.0) /dev/null'
		;;
	s3) # the position is in the second of three objects; it depends on their times, so the server's files are kept
		lines 60 | split -l 20 - in.
		for name in in.*; do
			curl --silent --show-error --fail --aws-sigv4 "aws:amz:$AWS_REGION:s3" --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \
				--header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' --upload-file "$name" "$AWS_ENDPOINT_URL/$BENCH_BUCKET/$name"
			rm "$name"
		done
		pipeline 'in -> work -> out' "in: {tap: {s3: 's3://$BENCH_BUCKET/in.*'}, records: line}" 'out: {sink: {file: out.txt}}'
		start
		halfway 48 out.txt
		mkdir server
		cp -r "$TMPDIR"/weir-server-*/data/"$BENCH_BUCKET" server
		;;
	s3-owner) # the run has finished, and its numbered object has the mark of the data directory; the server's files are kept
		signed 20 'in -> work -> out' 'mode: line' 'in: {tap: {file: in.txt}}' "out: {sink: {s3: 's3://$BENCH_BUCKET/out/part-{n}.txt'}}"
		begin run
		wait "$pid"
		pid=
		mkdir server
		cp -r "$TMPDIR"/weir-server-*/data/"$BENCH_BUCKET" server
		;;
	kafka) # there is no group, so only weir has the offset; the position has the topic's ID, so the server's files are kept
		lines 60 | kcat -P -b "$BENCH_BROKER" -t bench -p 0
		pipeline 'in -> work -> out' 'in: {tap: {kafka: {brokers: "${BROKER}", topic: bench, until: end}}}' 'out: {sink: {file: out.txt}}'
		start --set "BROKER=$BENCH_BROKER"
		halfway 48 out.txt
		cp -r "$(dirname "$TMPDIR"/weir-server-*/kfake)/data" server
		;;
	table | query) # the partition has the server's address in its name, so that is a link to the server's socket
		source='table: lines' early=0.5 last=29
		[ "$run" = table ] || source='query: SELECT * FROM lines ORDER BY i' early=0.8 last=48
		{
			echo 'CREATE TABLE lines (i serial PRIMARY KEY, line text);'
			echo 'COPY lines (line) FROM stdin;'
			lines 60 $early
		} >lines.sql
		psql -q -v ON_ERROR_STOP=1 -f lines.sql
		database='host=/proc/self/cwd port=5432 dbname=postgres user=${PGUSER} password=${PGPASSWORD}'
		ln -s "$(psql -Atc 'SHOW unix_socket_directories')/.s.PGSQL.$PGPORT" .s.PGSQL.5432
		pipeline 'in -> work -> out' "in: {tap: {postgres: {url: '$database', $source}}, records: line}" 'out: {sink: {file: out.txt}}'
		start
		halfway ".*\"$last" out.txt
		rm .s.PGSQL.5432
		;;
	run-sums | up-sums | run-result | up-result) # an aggregate has spool files under run, and two shards with their copies under up
		documents 1000 >in.txt
		stepped '{file: in.txt}' \
			'nodes: 2, aggregate: {by: {k: .i % 7}, into: {n: count, sum: sum(.i), kinds: distinct(.i % 100), top: top(2; .i; .i)}}' out.txt
		case $run in
		*-sums) # it has a part of its input
			begin "${run%-*}"
			await grep -q ':700,' worked
			;;
		*-result) # its rows are in flight
			mv held closed
			rm late
			begin "${run%-*}"
			await test -e gated
			;;
		esac
		settle
		;;
	run-dedupe | up-dedupe) # new and repeated keys are mixed all through the input; under up the store has a copy
		documents 1000 >in.txt
		stepped '{file: in.txt}' "nodes: 2, dedupe: {key: '.i * .i * .i % 1999'}" out.txt
		twice 1000 begin "${run%-*}"
		;;
	run-total | start-total) # a table has the totals of a first run, and the second run is half way; the file gets each line too
		documents 1000 | head -n 200 >in.txt
		pipeline 'in -> work -> out, sums; sums -> table' 'in: {tap: {file: in.txt}}' 'out: {sink: {file: out.txt}}' \
			'sums: {aggregate: {by: {k: .i % 7}, into: {n: count, sum: sum(.i)}}}' \
			'table: {sink: {sqlite: {file: out.db, table: t, columns: {k: json:k, n: json:n, sum: json:sum}, upsert: [k]}}}'
		rm bad
		if [ "$run" = run-total ]; then
			begin run
			wait "$pid"
			documents 1000 | tail -n 800 >>in.txt
			begin run
		else
			echo "schedule: '0 3 29 2 *'" >>p.yaml
			start --role sums --role table
			await "$weir" trigger p --wait
			documents 1000 | tail -n 800 >>in.txt
			"$weir" trigger p
		fi
		await grep -q ':700,' out.txt
		settle
		;;
	run-parts) # the sink has a manifest
		documents 1000 >in.txt
		stepped '{file: in.txt}' "jq: '{i, k: (.i % 3)}'" 'out/{json:k}.txt'
		begin run
		await grep -q ':700,' out/1.txt
		settle
		;;
	window) # a window is open, and the rows of closed ones are in flight
		documents 60 >in.txt
		stepped '{file: in.txt, follow: true}' 'aggregate: {window: {size: 11s, time: .i}, into: {n: count, sum: sum(.i)}}' out.txt
		twice 60 start --role step --role gate
		;;
	schedule) # the first run has ended, and the second one is half way
		lines 60 | head -n 20 >in.txt
		pipeline 'in -> work -> out' 'in: {tap: {file: in.txt}, records: line}' 'out: {sink: {file: out.txt}}'
		printf "schedule: '0 3 29 2 *'\nzone: Europe/Berlin\n" >>p.yaml
		rm bad
		start
		await "$weir" trigger p --wait
		lines 60 | tail -n 40 >>in.txt
		"$weir" trigger p
		await grep -q '^48 ' out.txt
		settle
		;;
	backlog) # the jobs are large enough for a file of their own: some have started, others wait for a worker or for their time
		pipeline 'in -> work -> out' 'in: {tap: jobs}' 'out: {sink: result}'
		start
		await sh -c "'$weir' status | grep -q '^p  *running'"
		for n in $(seq 32); do
			delay=0s
			[ $((n % 10)) != 0 ] || delay=80000h
			"$weir" submit p "$(printf '{"held":%d, "text":"%040000d"}' "$n" 0)" --id "job$n" --priority $((n % 3)) --delay $delay
		done
		snapshot
		await sh -c 'ls d/log.backlog-*'
		;;
	run-answers) # the run has finished, and the data directory remembers the answer to each line
		signed 20 'in -> work -> out' 'mode: line, remember: true' 'in: {tap: {file: in.txt}}' 'out: {sink: {file: out.txt}}'
		begin run
		wait "$pid"
		pid=
		;;
	start-answers) # a standing node keeps the answers in a shard, which needs rules 5
		signed 20 'in -> work -> out' 'mode: line, remember: true' 'in: {tap: {file: in.txt}}' 'out: {sink: {file: out.txt}}'
		echo "schedule: '0 3 29 2 *'" >>p.yaml
		start
		await "$weir" trigger p --wait
		settle
		;;
	run-journal | start-journal) # all outputs of work wait at the gate; the journal has chunks of a block under run, and lines under start
		records=
		[ "$run" = run-journal ] || records=', records: line'
		signed 40 'in -> work -> gate -> out' 'mode: line, procs: 2' "in: {tap: {file: in.txt}$records}" 'out: {sink: {file: out.txt}}' \
			"gate: {sh: 'while test -e closed; do sleep 1; done; cat', capacity: 64}"
		echo 0 >slow
		touch closed
		if [ "$run" = run-journal ]; then begin run; else start --role gate; fi
		await has_lines 40 worked
		settle
		;;
	run-receipts) # line 1 holds back the checkpoint, and all other lines are acked
		signed 20 'in -> work -> out' 'procs: 4' 'in: {tap: {file: in.txt}, records: line}' 'out: {sink: {file: out.txt}}'
		touch held
		begin run
		await has_lines 19 out.txt
		settle
		;;
	run-chain) # line 1 holds back the checkpoint, so the table's progress grows; receipts and the journal are left out for their size
		signed 4000 'in -> work -> out' 'mode: line, procs: 2, deadline: 1h' 'in: {tap: {file: in.txt}, records: line}' \
			'out: {sink: {sqlite: {file: out.db, table: t}}}'
		echo 1250 >slow # Small transactions lengthen the chain most. If it is rewritten too late to grow again, try another number.
		touch held
		begin run
		await has_chain
		halt
		has_chain # The sink rewrites its chain from time to time. If it has just done so, make this fixture again.
		rm -r d/run/receipts d/answers
		;;
	run-files) # all files are above record-max; 1, 3 and 5 are finished, 2 is a dead letter, and 4 and 6 are unfinished
		mkdir in
		for n in 1 2 3 4 5 6; do yes "$n" | head -n 600000 >"in/$n.txt"; done
		touch -d @1700000000 in/*
		cat >p.yaml <<-'END'
			pipeline: p
			graph: in -> work -> out
			roles:
			  in: {tap: {glob: in/*.txt}, records: file}
			  work: {exec: [sh, work.sh], input: path, procs: 4}
			  out: {sink: {directory: out}}
		END
		cat >work.sh <<-'END'
			n=$(head -n 1 "$WEIR_INPUT")
			echo "$n" >>worked
			case $n in 4 | 6) while test -e held; do sleep 1; done ;; esac
			if test "$n" = 2 && test -e bad; then echo 'a bad file' >&2; exit 65; fi
			echo "$n $(cat .author)"
			cat "$WEIR_INPUT"
		END
		echo release >.author
		touch bad held
		"$weir" run /proc/self/cwd/p.yaml --data-dir d &
		pid=$!
		await ls out/1.txt out/3.txt out/5.txt
		await sh -c "'$weir' dead list | grep -q p/work"
		settle
		;;
	run-breaker) # from line 11 on all calls fail, and the breaker has stored that there is an outage
		signed 40 'in -> work -> out' 'procs: 1' 'in: {tap: {file: in.txt}, records: line}' 'out: {sink: {file: out.txt}}'
		sed -i '/>>worked/a test "$n" != 11 || test ! -e bad || touch closed; test ! -e closed || exit 1' work.sh
		touch bad
		begin run
		await has_lines 10 out.txt
		await sh -c 'grep -q . d/*/breaker-p.work.json'
		settle
		;;
	run-side-effects) # the call for line 1 is in progress, and the outputs of all other calls wait at the gate
		signed 20 'in -> work -> gate -> out' 'idempotent: false, procs: 2, capacity: 64' 'in: {tap: {file: in.txt}}' \
			'out: {sink: {file: out.txt}}' "gate: {sh: 'while test -e closed; do sleep 1; done; cat', capacity: 64}"
		touch held closed
		begin run
		await has_lines 20 worked
		settle
		;;
	run-endpoint) # the run has finished, and remembers the responses to requests from a body template; the URL is part of their keys
		seq 20 | sed 's/.*/{"i":&,"unsent":"text"}/' >in.txt
		cat >p.yaml <<-'END'
			pipeline: p
			graph: in -> work -> text -> out
			roles:
			  in: {tap: {file: in.txt}}
			  work: {http: 'http://127.0.7.1:17480/', body: '{number: .i}', accept: '.text != null', output: merge, remember: true}
			  text: {jq: .text, raw: true}
			  out: {sink: {file: out.txt}}
		END
		python3 - <<-'END' &
			import http.server, json
			class Handler(http.server.BaseHTTPRequestHandler):
			    def do_POST(self):
			        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
			        self.send_response(200)
			        self.end_headers()
			        self.wfile.write(b'{"text":"%d release"}' % request["number"])
			http.server.HTTPServer(("127.0.7.1", 17480), Handler).serve_forever()
		END
		pid=$!
		await curl http://127.0.7.1:17480/
		touch -d @1700000000 in.txt
		"$weir" run /proc/self/cwd/p.yaml --data-dir d
		kill "$pid"
		pid=
		;;
	full-backup) # a backup has the position, the responses of work, the keys of step and a dead letter; the data directory is lost
		signed 20 'in -> work -> out; in -> step -> check -> unique' 'mode: line, remember: true' \
			'in: {tap: {file: in.txt, follow: true}, records: line}' 'step: {dedupe: {key: .}}' 'out: {sink: {file: out.txt}}' \
			"check: {sh: 'if test -e bad; then grep -vx 7 || exit 65; else cat; fi'}" 'unique: {sink: {file: unique.txt}}'
		touch bad
		start --role step --role check --role unique
		await has_lines 20 out.txt
		await has_lines 19 unique.txt
		"$weir" cluster backup backup --full
		halt
		rm -r d
		;;
	run-document) # a dead letter is an HTML page of two lines, which only its mark keeps together
		echo 1 >in.txt
		cat >p.yaml <<-'END'
			pipeline: p
			graph: in -> page -> work -> out
			roles:
			  in: {tap: {file: in.txt}}
			  page: {exec: [jq, -c, --unbuffered, '{id, body: "<p>\n</p>", header: {"Content-Type": "text/html"}, done: true}'], mode: frame}
			  work: {sh: 'test ! -e bad || exit 65; wc -l', remember: true}
			  out: {sink: {file: out.txt}}
		END
		touch bad
		begin run
		wait "$pid" || [ $? = 65 ]
		pid=
		;;
	glob-backup) # a backup has the read history of a followed glob; the data directory is lost
		signed 20 'in -> work -> out' 'mode: line' "in: {tap: {glob: 'part.*', follow: true}}" 'out: {sink: {file: out.txt}}'
		split -l 10 in.txt part.
		touch -d @1700000000 part.*
		start
		await has_lines 20 out.txt
		settle
		"$weir" cluster backup backup --full
		halt
		rm -r d
		;;
	run-function) # the run has finished, and remembers the responses of a Python function and of a JavaScript function
		seq 20 >in.txt
		cat >p.yaml <<-'END'
			pipeline: p
			graph: in -> python, js; python, js -> text -> out
			roles:
			  in: {tap: {file: in.txt}}
			  python: {function: 'work.py:sign', remember: true}
			  js: {function: work.mjs, remember: true}
			  text: {jq: .text, raw: true}
			  out: {sink: {file: out.txt}}
		END
		cat >work.py <<-'END'
			def sign(n):
			    with open(".author") as author:
			        return {"text": f"python {n} {author.read().strip()}"}
		END
		cat >work.mjs <<-'END'
			import { readFileSync } from "node:fs";
			export default (n) => ({ text: `js ${n} ${readFileSync(".author", "utf8").trim()}` });
		END
		echo release >.author
		begin run
		wait "$pid"
		pid=
		;;
	run-update | run-stale | run-restart) # an update has finished; the directory has its provenance, and the import lists of work
		seq 20 >in.txt
		cat >p.yaml <<-'END'
			pipeline: p
			graph: in -> work -> text -> out
			roles:
			  in: {tap: {file: in.txt}, records: line}
			  work: {function: 'work.py:sign', remember: true, procs: 2, capacity: 2}
			  text: {jq: .text, raw: true}
			  out: {sink: {file: out.txt}}
		END
		cat >work.py <<-'END'
			import importlib, os, time
			def sign(n):
			    with open("worked", "a") as worked:
			        print(n, file=worked)
			    while n == 1 and os.path.exists("held"):
			        time.sleep(1)
			    with open(".author") as author:
			        return {"text": importlib.import_module("word" + "ing").FORM.format(n, author.read().strip())}
		END
		echo 'FORM = "{} {}"' >wording.py
		echo release >.author
		[ "$run" = run-update ] || sed -i "s/jq: .text/jq: '.text + \"?\"'/" p.yaml
		[ "$run" != run-restart ] || echo 'FORM = "old {} {}"' >wording.py
		begin run --update
		wait "$pid"
		pid=
		sed -i "s/jq: '.*'/jq: .text/" p.yaml
		case $run in
		run-stale) # a run that only adds has followed an edit, so only the provenance shows that the output is stale
			case $release in
			0.10.0 | 0.11.0) begin run ;;
			*) begin run --resume ;;
			esac
			wait "$pid"
			pid=
			;;
		run-restart) # the next update has started over, and has stored the responses to all lines but the first
			echo 'FORM = "{} {}"' >wording.py
			rm worked
			touch held
			begin run --update
			await has_lines 20 worked
			settle
			;;
		esac
		;;
	run-reads) # the run has finished, and has recorded the file and the variable that a function has read, and the file that a program has
		seq 20 >in.txt
		cat >p.yaml <<-'END'
			pipeline: p
			graph: in -> work -> text -> copy -> out
			roles:
			  in: {tap: {file: in.txt}}
			  work: {function: 'work.py:sign', remember: true}
			  text: {jq: .text, raw: true}
			  copy: {exec: [sh, copy.sh], mode: line}
			  out: {sink: {file: out.txt}}
		END
		# The scripts compute the names, so only the recorded reads have them.
		cat >work.py <<-'END'
			import os
			def sign(n):
			    with open("worked", "a") as worked:
			        print(n, file=worked)
			    with open("for" + "m") as form, open(".author") as author:
			        return {"text": form.read().strip().format(n, author.read().strip()) + os.environ.get("SUF" + "FIX", "")}
		END
		cat >copy.sh <<-'END'
			read -r ending <"$(echo gnidne | rev)"
			while read -r line; do echo "$line$ending"; done
		END
		echo '{} {}' >form
		echo >ending
		echo release >.author
		begin run
		wait "$pid"
		pid=
		;;
	run-function-journal | run-function-remember) # two Python functions have returned all results, which wait at the gate
		remember=
		[ "$run" = run-function-journal ] || remember=', remember: true'
		seq 40 | sed 's/.*/{"n":&}/' >in.txt
		cat >p.yaml <<-END
			pipeline: p
			graph: in -> work -> model -> text -> gate -> out
			roles:
			  in: {tap: {file: in.txt}}
			  work: {function: 'work.py:decode', procs: 2$remember}
			  model: {function: 'work.py:classify', batch: {lines: 8}, output: merge$remember}
			  text: {jq: '"\(.n) \(.by) \(.pixels | tojson) \(.sum) \(.model)"', raw: true}
			  gate: {exec: [sh, gate.sh], capacity: 64}
			  out: {sink: {file: out.txt}}
		END
		echo 'while test -e closed; do sleep 1; done; cat' >gate.sh # If the command named the file, its removal would be an edit.
		cat >work.py <<-'END'
			import time
			def record_call(name):
			    time.sleep(0.02)  # Quick calls are not journaled.
			    with open("worked", "a") as worked, open(".author") as author:
			        print(name, file=worked)
			        return author.read().strip()
			def decode(row):
			    return {"n": row["n"], "by": record_call(row["n"]), "pixels": [[row["n"], 0], [0.5, 255]]}
			def classify(rows):
			    return [{"sum": float(sum(map(sum, row["pixels"]))), "model": record_call(-row["n"])} for row in rows]
		END
		echo release >.author
		touch closed
		begin run
		await has_lines 80 worked
		settle
		;;
	run-buffers-journal | run-buffers-remember) # two functions have returned bytes and arrays, which a third one describes
		remember=
		[ "$run" = run-buffers-journal ] || remember=', remember: true'
		seq 20 >in.txt
		cat >p.yaml <<-END
			pipeline: p
			graph: in -> work -> model -> describe -> text -> out
			roles:
			  in: {tap: {file: in.txt}, records: line}
			  work: {function: 'work.mjs:decode', capacity: 64$remember}
			  model: {function: 'work.mjs:scale', capacity: 64$remember}
			  describe: {function: 'work.mjs:describe', capacity: 64}
			  text: {jq: .text, raw: true}
			  out: {sink: {file: out.txt}}
		END
		cat >work.mjs <<-'END'
			import { appendFileSync, existsSync, readFileSync } from "node:fs";
			import { setTimeout } from "node:timers/promises";
			class BadDocument extends Error {}
			async function recordCall(name) {
			  await setTimeout(20); // Quick calls are not journaled.
			  appendFileSync("worked", `${name}\n`);
			  return readFileSync(".author", "utf8").trim();
			}
			export async function decode(n) {
			  const pixels = Object.assign(Float32Array.of(n, 0, 0.5, 255), { shape: [2, 2] });
			  return { n, by: await recordCall(n), raw: Buffer.of(0xff, 0, n), pixels };
			}
			export async function scale(row) {
			  return { ...row, model: await recordCall(-row.n), scaled: Int16Array.from(row.pixels, (value) => 2 * value) };
			}
			export async function describe({ n, by, model, raw, pixels, scaled }) {
			  while (existsSync(".closed")) await setTimeout(100);
			  if (n === 7 && existsSync(".bad")) throw new BadDocument("a bad row");
			  const show = (array) => `${array.constructor.name}(${array.shape ?? ""})[${array.join()}]`;
			  return { text: `${n} ${by} ${model} ${show(raw)} ${show(pixels)} ${show(scaled)}` };
			}
		END
		echo release >.author
		if [ "$run" = run-buffers-journal ]; then # all those results are in the journal, and none has been described
			touch .closed
			begin run
			await has_lines 40 worked
			settle
			halt
		else # the run has finished, the results are remembered, and that of line 7 is a dead letter
			touch .bad
			begin run
			wait "$pid" || [ $? = 65 ]
			pid=
		fi
		rm -f .closed .bad
		;;
	run-slices) # the first of four slices holds back the checkpoint, the last two are in the journal, and row 15 is a dead letter
		python-with-pyarrow -c 'import pyarrow.parquet as pq, pyarrow as pa; pq.write_table(pa.table({"n": range(1, 41)}), "in.parquet", 20)'
		cat >p.yaml <<-'END'
			pipeline: p
			graph: in -> work -> out
			roles:
			  in: {tap: {file: in.parquet}, records: table, rows: 10}
			  work: {function: 'work.py:sign', interpreter: python-with-pyarrow, output: merge, procs: 2}
			  out: {sink: {file: out.parquet}}
		END
		cat >work.py <<-'END'
			import os, time
			from weir_sdk import BadDocument
			def sign(row):
			    with open("worked", "a") as worked:
			        print(row["n"], file=worked)
			    while row["n"] == 1 and os.path.exists("held"):
			        time.sleep(1)
			    if row["n"] == 15 and os.path.exists("bad"):
			        raise BadDocument("a bad row")
			    with open(".author") as author:
			        return {"by": author.read().strip()}
		END
		echo release >.author
		touch held bad
		touch -d @1700000000 in.parquet
		"$weir" run /proc/self/cwd/p.yaml --data-dir d &
		pid=$!
		await grep -qx 40 worked
		await sh -c "'$weir' dead list | grep -q p/work"
		settle
		;;
	run-inputs | run-input-publication) # each of four files has its own output
		signed 0 'in -> work -> out' 'procs: 2' "in: {tap: {glob: 'in/*'}, records: line}" "out: {sink: {file: 'out/{input}.txt'}}"
		add_files 1 4
		if [ "$run" = run-inputs ]; then # all outputs but the first are published
			touch held
			begin run
			await ls out/2.txt out/3.txt out/4.txt
			settle
		else # the output of file 4 is complete, but lacks its name
			killed_before_rename out/4.txt
		fi
		;;
	run-publication) # an update has started over, and has replaced only some of the four files that an earlier author had made
		signed 4 'in -> work -> json -> out' 'mode: line' 'in: {tap: {file: in.txt}}' \
			"json: {parse: {regex: '(?P<n>[0-9]+) (?P<by>.*)'}}" "out: {sink: {file: 'out/{json:n}.txt'}}"
		echo earlier >.author
		begin run
		wait "$pid"
		pid=
		echo release >.author
		echo '# edited' >>work.sh
		killed_before_rename out/3.txt --update
		test -e d/weir-publication
		;;
	run-patches) # two runs have finished, and the third waits at file 1; the sink's manifest has a log, and the list of input files patches
		signed 0 'in -> work -> json -> out' 'mode: line' "in: {tap: {glob: 'in/*'}}" "json: {parse: {regex: '(?P<n>[0-9]+) (?P<by>.*)'}}" \
			"out: {sink: {file: 'out/{json:n}.txt'}}"
		for range in '2 1500' '1501 1510'; do
			add_files $range
			begin run
			wait "$pid"
		done
		add_files 1 1
		touch held
		begin run
		await grep -qx 1 worked
		settle
		;;
	watch-patches | follow-patches) # the snapshot refers to a patched read history, and more files follow it
		signed 0 'in -> work -> out' 'mode: line' "in: {tap: {glob: 'in/*', ${run%-*}: true}}" 'out: {sink: {file: out.txt}}'
		files=1500
		[ "$run" = watch-patches ] || files=2000 # The entries of followed files are smaller.
		add_files 1 $files
		start
		await has_lines $files out.txt
		for added in 10 20 30; do
			settle
			add_files $((files + added - 9)) $((files + added))
			await has_lines $((files + added)) out.txt
			settle
			case $added in
			10) kill "$pid" && wait "$pid" && start ;; # A followed glob stores its offsets apart when a generation starts.
			20) snapshot ;;
			esac
		done
		;;
	*)
		echo "make.sh: there is no run $run" >&2
		exit 2
		;;
	esac
	[ -z "$pid" ] || halt
	# A glob is read anew if a file before its position has changed, as an unpacked one has by its ctime. Such a file may go.
	rm -f bad held late slow closed gated worked in.aa
	# The POSIX format keeps exact times, by which a publication recognizes the files that it has moved.
	tar --create --format=posix --pax-option=delete=atime,delete=ctime --sort=name --owner=0 --group=0 --numeric-owner . | gzip -9n >"$here/$release-$run.tar.gz"
done
