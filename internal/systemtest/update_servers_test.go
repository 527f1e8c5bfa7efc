package systemtest

import (
	"os"
	"os/exec"
	"testing"

	"weir/internal/servertest"
	"weir/internal/servertest/kafkatest"
	"weir/internal/tier"
)

// updateScriptPrelude defines the commands of a script that checks updates. "pipeline TAP SINK" writes a pipeline that multiplies
// the field n by $FACTOR. "update CODE TEXT FLAG..." expects an exit code and a part of the log, and so does "plain". "expect WANT COMMAND..."
// compares the sorted lines of a command.
const updateScriptPrelude = `set -e; export FACTOR=1
pipeline() {
  printf 'pipeline: p\ngraph: in -> mid -> out\nroles:\n  in: {tap: {%s}}\n  out: {sink: {%s}}\n' "$1" "$2" >p.yaml
  echo '  mid: {jq: "{id, n: (.n * ${FACTOR})}"}' >>p.yaml
}
update() { plain "$@" --update; }
plain() {
  want=$1 text=$2 code=0; shift 2
  weir run p.yaml --data-dir d "$@" 2>log || code=$?
  [ $code = $want ] && grep -q -- "$text" log || { cat log; echo "got exit code $code, want $want and: $text"; exit 1; }
}
expect() {
  want=$1; shift
  got=$("$@" | sort | xargs)
  [ "$got" = "$want" ] || { cat log; echo "got $got, want $want"; exit 1; }
}
`

func runUpdateScript(t *testing.T, script string, env ...string) {
	cmd := exec.CommandContext(t.Context(), "sh", "-c", updateScriptPrelude+script)
	cmd.Dir, cmd.Env = t.TempDir(), append(os.Environ(), env...)
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, output)
	}
}

func TestUpdateWithPostgres(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "psql", "jq")
	parallelWithNodes(t, 1)
	url := servertest.Postgres(t).URL()
	const prelude = `sql() { psql -qAt "$URL" -c "$1"; }
add() { echo "{\"id\":$1,\"n\":$1}" >>in.jsonl; }
`
	for name, script := range map[string]string{
		"table": `sql 'CREATE TABLE orders (id int PRIMARY KEY, n int); INSERT INTO orders VALUES (1, 1)'
			pipeline "postgres: {url: '$URL', table: orders}" 'file: out.jsonl'
			update 0 'no earlier results'
			sql 'INSERT INTO orders VALUES (2, 2)'; update 78 'cursor: none'; plain 78 'cursor: none'
			pipeline "postgres: {url: '$URL', table: orders, cursor: [n]}" 'file: out.jsonl'; plain 78 'get rows twice'
			pipeline "postgres: {url: '$URL', table: orders, cursor: [id]}" 'file: out.jsonl'
			plain 0 'read   1 '; expect '1 2' jq .n out.jsonl
			sql 'ALTER TABLE orders ALTER id TYPE bigint'; plain 78 'get rows twice'; expect '1 2' jq .n out.jsonl
			plain 0 'read   2 ' --from-start
			sql 'TRUNCATE orders; INSERT INTO orders VALUES (3, 3)'; plain 0 'read   1 '; expect '1 2 3' jq .n out.jsonl
			FACTOR=10; plain 78 'add --update'; update 0 'starting over'; expect 30 jq .n out.jsonl`,
		"key of two columns": `sql 'CREATE TABLE pairs (id int, n int, PRIMARY KEY (id, n)); INSERT INTO pairs VALUES (1, 1), (1, 2)'
			pipeline "postgres: {url: '$URL', table: pairs}" 'file: out.jsonl'; plain 0 'read   2 '
			sql 'INSERT INTO pairs VALUES (1, 3), (2, 4)'
			pipeline "postgres: {url: '$URL', table: pairs, cursor: [id, n]}" 'file: out.jsonl'
			plain 0 'read   2 '; expect '1 2 3 4' jq .n out.jsonl`,
		"no cursor": `sql 'CREATE TABLE stock (id int PRIMARY KEY, n int); INSERT INTO stock VALUES (1, 1), (2, 2), (3, 3)'
			pipeline "postgres: {url: '$URL', table: stock}" 'file: out.jsonl'; plain 0 'read   3 '
			sql 'UPDATE stock SET n = 9 WHERE id = 1; DELETE FROM stock WHERE id = 2; CREATE VIEW stocked AS TABLE stock'
			for from in 'table: stock' 'table: stock' 'table: stocked' 'query: TABLE stock'; do
				pipeline "postgres: {url: '$URL', $from, cursor: none}" 'file: out.jsonl'
				plain 0 'starting over'; expect '3 9' jq .n out.jsonl; expect '' find . -name '*out.jsonl.[0-9]*'
			done`,
		"poll": `sql 'CREATE TABLE tokens (id uuid PRIMARY KEY, n int)'
			pipeline "postgres: {url: '$URL', table: tokens, poll: 1s}" 'file: out.jsonl'; plain 78 'poll needs a cursor'
			sql 'CREATE TABLE tickets (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n int); INSERT INTO tickets (n) VALUES (1)'
			pipeline "postgres: {url: '$URL', table: tickets, poll: 1s}" 'file: out.jsonl'; plain 0 'read   1 ' --limit 1`,
		"query": `sql 'CREATE TABLE prices AS SELECT 1 AS id, 1 AS n'
			pipeline "postgres: {url: '$URL', query: 'SELECT * FROM prices'}" 'file: out.jsonl'
			update 0 'no earlier results'
			sql 'UPDATE prices SET n = 5'; plain 78 'add --resume'; plain 0 'read   0 ' --resume; expect 1 jq .n out.jsonl
			update 0 'starting over'; expect 5 jq .n out.jsonl`,
		"inserts": `pipeline 'file: in.jsonl' "postgres: {url: '$URL', table: added, columns: {n: json:n}}"
			add 1; update 0 'no earlier results'
			add 2; update 0 'read   1 '
			FACTOR=10; update 78 'duplicate rows'; expect '1 2' sql 'SELECT n FROM added'
			sql 'DELETE FROM added'; update 0 'starting over'; expect '10 20' sql 'SELECT n FROM added'
			sql 'DROP TABLE added'; update 0 'starting over'; expect '10 20' sql 'SELECT n FROM added'`,
		"upserts": `pipeline 'file: in.jsonl, changed: replace' "postgres: {url: '$URL', table: merged, columns: {id: json:id, n: json:n}, upsert: [id]}"
			add 1; add 2; update 0 'no earlier results'
			FACTOR=10; update 0 'starting over'; expect '10 20' sql 'SELECT n FROM merged'
			rm in.jsonl; add 3; update 78 'since upsert deletes none'; update 78 'since upsert deletes none'
			sql 'DELETE FROM merged WHERE id::int < 3'; update 0 'nothing to do'; expect 30 sql 'SELECT n FROM merged'`,
	} {
		t.Run(name, func(t *testing.T) { runUpdateScript(t, prelude+script, "URL="+url) })
	}
}

func TestUpdateWithKafka(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "kcat", "jq")
	parallelWithNodes(t, 1)
	brokers := []string{servertest.KafkaFake(t).Addr}
	const prelude = `kafka="brokers: ['$BROKER'], topic: '$TOPIC'"
numbers() { kcat -C -q -e -b "$BROKER" -t "$TOPIC" | jq .n; }
`
	for name, script := range map[string]string{
		"tap": `pipeline "kafka: {$kafka, until: end}" 'file: out.jsonl'
			echo '{"n":1}' | kcat -P -b "$BROKER" -t "$TOPIC"; update 0 'no earlier results'
			echo '{"n":2}' | kcat -P -b "$BROKER" -t "$TOPIC"; update 0 'read   1 '
			FACTOR=10; update 78 'part of the stream'; expect '1 2' jq .n out.jsonl`,
		"sink": `pipeline 'file: in.jsonl' "kafka: {$kafka}"
			echo '{"n":1}' >in.jsonl; update 0 'no earlier results'; update 0 'nothing to do'
			echo '{"n":2}' >>in.jsonl; update 0 'read   1 '
			FACTOR=10; update 78 'duplicate what role out has sent'; expect '1 2' numbers
			update 0 'starting over' --allow-duplicates; expect '1 10 2 20' numbers`,
	} {
		t.Run(name, func(t *testing.T) {
			runUpdateScript(t, prelude+script, "BROKER="+brokers[0], "TOPIC="+kafkatest.NewTopic(t, brokers))
		})
	}
}
