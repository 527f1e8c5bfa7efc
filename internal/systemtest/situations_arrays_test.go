package systemtest

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
)

// The kind "arrays" of TestSituations sends random documents with bytes, arrays and typed values through some features, and kills one run. Each
// function of testdata/arrays.py checks its input. Arrays need -situation-pyarrow, whose Python has numpy.

const (
	arrayDocuments      = 120
	arrayFeaturesPerRun = 4
)

// arrayFeature is a part of a pipeline that must leave each document as it is. In its text, FN(name) stands for the keys that select
// a function, and @ for the position of the feature.
type arrayFeature struct {
	graph, roles string
	edgeKeys     string // of the edge that leads to the feature's first role
}

var arrayFeatures = []arrayFeature{
	{graph: "f@", roles: "f@: {FN(many), batch: {lines: 16, wait: 5ms}}"},
	{graph: "f@", roles: "f@: {FN(one), threads: 3, remember: true}"},
	{graph: "f@", roles: "f@: {FN(generate)}"},
	{graph: "f@", roles: "f@: {FN(reject)}"},
	{graph: "f@", roles: "f@: {jq: ., order: source}"},
	{graph: "f@", roles: "f@: {FN(one), accept: '.id >= 0'}"},
	{graph: "f@", roles: "f@: {FN(one)}", edgeKeys: "by: key, key: 'json:key'"},
	{graph: "f@", roles: "f@: {FN(many), batch: {lines: 8, wait: 5ms}, output: merge, remember: true}"},
	{graph: "f@", roles: "f@: {FN(remake), body: '{seed, id}', output: merge}"},
	{graph: "f@ -> g@", roles: "f@: {FN(swap), output: merge}\ng@: {FN(swap), output: merge, body: '{a, b}'}"},
	{graph: "f@ -> g@", roles: "f@: {jq: 'select(.id >= 0) | {seed, id, key, b, c: .a}'}\ng@: {jq: '{seed, id, key, a: .c, b}'}"},
	{graph: "f@", roles: "f@: {dedupe: {key: .id}}"},
	{graph: "f@", roles: "f@: {lookup: {file: in/a.jsonl, key: .id, match: .id, into: row}}"},
	{graph: "f@ -> left@, right@ -> m@", roles: "f@: {FN(one)}\nleft@: {jq: '{seed, id, key, a}'}\nright@: {FN(remake)}\nm@: {merge: object}"},
	{
		graph: "f@ -> left@, right@ -> m@",
		roles: "f@: {FN(one)}\nleft@: {FN(remake), output: merge}\nright@: {FN(remake), output: merge}\nm@: {merge: object, conflict: fail}",
	},
}

// newArrayPipeline returns a pipeline file. Its first feature follows from the seed, so that consecutive seeds cover all.
func newArrayPipeline(seed uint64, rng *rand.Rand) string {
	graph, roles, edges := "in -> make", "make: {FN(make)}\ncheck: {FN(check), deadline: 2h}\n", ""
	for position := range arrayFeaturesPerRun {
		feature := arrayFeatures[rng.IntN(len(arrayFeatures))]
		if position == 0 {
			feature = arrayFeatures[seed%uint64(len(arrayFeatures))]
		}
		number := strings.NewReplacer("@", fmt.Sprint(position))
		if feature.edgeKeys != "" {
			edges += number.Replace(fmt.Sprintf("  %s -> f@: {%s}\n", graph[strings.LastIndex(graph, " ")+1:], feature.edgeKeys))
		}
		graph, roles = graph+" -> "+number.Replace(feature.graph), roles+number.Replace(feature.roles)+"\n"
	}
	roles += "in: {tap: {file: in/a.jsonl}}\nout: {sink: {file: out.txt}}"
	function := fmt.Sprintf("', interpreter: [%q], procs: 1, nodes: 2", cmp.Or(*situationPyarrow, "python3"))
	roles = functionPlaceholder.ReplaceAllString(roles, "function: 'arrays.py:$1"+function)
	if edges != "" {
		edges = "edges:\n" + edges
	}
	return fmt.Sprintf("pipeline: p\ngraph: %s -> check -> out\n%sroles:\n  %s\n", graph, edges, strings.ReplaceAll(roles, "\n", "\n  "))
}

var functionPlaceholder = regexp.MustCompile(`FN\((\w+)\)`)

func runArrayScenarios(t *testing.T, binary string, count uint64) {
	tier.Need(t, "python3")
	for _, seed := range situationSeeds(t, count) {
		t.Run(fmt.Sprint(seed, ",arrays"), func(t *testing.T) {
			parallelWithNodes(t, nodesPerSituation)
			runArrayScenario(t, seed, binary)
		})
	}
}

func runArrayScenario(t *testing.T, seed uint64, binary string) {
	rng, p := rand.New(rand.NewPCG(seed, 0)), newProjectDir(t, binary)
	p.env = append(p.env, pathEnvForSeed(seed))
	functions, err := os.ReadFile("testdata/arrays.py")
	p.must(err)
	var input strings.Builder
	var want []string
	for id := range arrayDocuments {
		fmt.Fprintf(&input, `{"seed":%d,"id":%d}`+"\n", seed, id)
		want = append(want, fmt.Sprintln(id))
	}
	pipeline := newArrayPipeline(seed, rng)
	command := []string{"run", "run", "up --voters 1"}[rng.IntN(3)] + " weir.yaml --data-dir data"
	t.Logf("weir %s\n%s", command, pipeline)
	p.write("arrays.py", string(functions))
	p.write("in/a.jsonl", input.String())
	p.write("weir.yaml", pipeline)
	runKilledAndResumed(p, command+" --max-dead 100")
	p.write("fixed", "")
	mustSucceed(p, command+" --replay-dead --fail-on-dead")
	output, err := os.ReadFile(p.path("out.txt"))
	p.must(err)
	if slices.Sort(want); !slices.Equal(slices.Sorted(strings.Lines(string(output))), want) {
		t.Errorf("got the IDs %q, want each of %d once", output, arrayDocuments)
	}
}
