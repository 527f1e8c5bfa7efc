package assemble

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"weir/consensus/state"
	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/plan"
	"weir/internal/record/fieldprune"
	"weir/stream"
)

// StoredProgress is what earlier runs have stored about the input of one tap.
type StoredProgress struct {
	Pipeline string // the name that the pipeline had in those runs
	Claims   []state.Claim
	NodeDirs []string // the data directories of the nodes that may have read the input
	// DeadLines is connector.InputQuery.DeadLines.
	DeadLines func() []connector.DeadLine
}

// Inspect examines the input of a tap or the output of a sink for rerun.Decide, and modifies nothing. rereadOnly has the
// meaning of connector.InputQuery.RereadOnly.
func Inspect(ctx context.Context, p *plan.Plan, name string, stored StoredProgress, rereadOnly bool) connector.Inspection {
	r := p.File().Roles[name]
	if r.Sink != nil {
		result := kinds.InspectTable(ctx, r.Sink, outputPaths(r))
		result.HasFiles = matchesAnyFile(kinds.SinkTraits(r.Sink).File)
		return result
	}
	if t := kinds.TapTraits(r.Tap); t.File == "" && len(t.Globs)+len(t.Objects) == 0 {
		return connector.Inspection{Verified: !t.Remote || t.IsSnapshot} // A server may have deleted old messages or rows.
	}
	tap, err := openForInspection(p, name)
	if err != nil {
		return connector.Inspection{} // The run reports the error.
	}
	inspector, ok := connector.TapCapabilitiesOf(tap).Migrator.(connector.InputInspector)
	if !ok {
		return connector.Inspection{}
	}
	query := connector.InputQuery{Dir: p.File().Dir, RereadOnly: rereadOnly, ChangedKey: r.Tap.Changed, DeadLines: stored.DeadLines}
	for _, dir := range stored.NodeDirs {
		query.HistoryDirs = append(query.HistoryDirs, glob.FindIn(filepath.Join(dir, "ledgers", stored.Pipeline), "*")...)
	}
	for _, c := range slices.SortedStableFunc(slices.Values(stored.Claims), func(a, b state.Claim) int { return cmp.Compare(a.Number, b.Number) }) {
		if !c.Shared { // A local partition is named NODE:PARTITION.
			_, c.Partition, _ = strings.Cut(c.Partition, ":")
		}
		if c.Done && len(c.ReadHistory) > 0 { // The read history covers everything.
			c.Position, c.Next = nil, 0
		}
		query.Progress = append(query.Progress, connector.PartitionProgress{Partition: c.Partition, ReadHistory: c.ReadHistory, Position: c.Position, Acked: c.Next > 0})
	}
	result := inspector.InspectInput(ctx, query)
	if r.Tap.Deleted == connector.DropDeleted {
		result.DropMissing()
	}
	return result
}

// openForInspection opens a tap without a data directory, so that it cannot disturb the files of one that runs.
func openForInspection(p *plan.Plan, name string) (stream.Tap, error) {
	r := p.File().Roles[name]
	b, cfg := &roleBuilder{plan: p, name: name}, p.TapConfig(name, r.Records)
	cfg.Env.Env = b.connectorEnv()
	cfg.Env.DataDir = os.DevNull // "until: end" demands a data directory, but a tap that reads no records writes nothing there.
	counted := plan.TapConfig{Env: cfg.Env}
	if stored := p.RunMode().Columns; stored != nil && !stored.IsCSV { // The read history of Parquet counts pruned lines.
		b.result.Pruning, counted.Columns = fieldprune.NewGate(), plan.PruningChain{Fields: stored.Fields, Merges: stored.Merges, Last: name}
		b.result.Pruning.Fix(stored)
	}
	cfg.Env.Text = b.textConfig(counted)
	return kinds.OpenTap(r.Tap, cfg.Env)
}

// inputTablesFunc returns connector.SinkEnv.InputTables for the role.
func (b *roleBuilder) inputTablesFunc() func(context.Context, int) ([]connector.InputTable, error) {
	taps := b.plan.TypedTapsOf(b.name)
	if len(taps) == 0 {
		return nil
	}
	return func(ctx context.Context, maxFiles int) (all []connector.InputTable, _ error) {
		for _, name := range taps {
			tables, err := describeTables(ctx, b.plan, name, maxFiles)
			if err != nil {
				return nil, fmt.Errorf("role %s: %w", name, err)
			}
			all = append(all, tables...)
		}
		sums, isCopied, areValuesTyped := b.plan.SumsUpstreamOf(b.name), b.plan.GetsRowsOfFiles(b.name), b.plan.GetsOnlyTypedValues(b.name)
		for i := range all {
			all[i].Sums, all[i].IsCopied, all[i].AreValuesTyped = sums, isCopied, areValuesTyped
		}
		return all, nil
	}
}

// InputSchemas returns the schemas of the Parquet files from which a sink with `types: input` would now take its columns. It
// leaves out a tap that cannot describe its files, because the run reports that.
func InputSchemas(ctx context.Context, p *plan.Plan, sink string) (schemas [][]byte) {
	if s := p.File().Roles[sink].Sink; s == nil || !s.InputTypes {
		return nil
	}
	for _, tap := range p.TypedTapsOf(sink) {
		if kinds.TapUpdate(p.File().Roles[tap].Tap) != connector.InputCompared {
			continue
		}
		tables, _ := describeTables(ctx, p, tap, connector.MaxDescribedFiles)
		for _, table := range tables {
			schemas = append(schemas, table.Schema)
		}
	}
	return schemas
}

func describeTables(ctx context.Context, p *plan.Plan, name string, maxFiles int) ([]connector.InputTable, error) {
	if err := p.File().CheckVariables(name); err != nil {
		return nil, err
	}
	tap, err := openForInspection(p, name)
	if err != nil {
		return nil, err
	}
	if describe := connector.TapCapabilitiesOf(tap).DescribeTables; describe != nil {
		return describe(ctx, maxFiles)
	}
	return nil, nil
}

// CountRows returns the number of rows in the table of a sink.
func CountRows(ctx context.Context, p *plan.Plan, sink string) (int64, error) {
	return kinds.CountRows(ctx, p.File().Roles[sink].Sink, outputPaths(p.File().Roles[sink]), math.MaxInt64)
}

// namePlaceholder matches a placeholder in the name of a sink's file, such as {json:day} or %Y.
var namePlaceholder = regexp.MustCompile(`(\{[^}]*\}|%.)+`)

// matchesAnyFile reports whether a file exists whose name fits a sink's template.
func matchesAnyFile(template string) bool {
	return template != "" && len(glob.FindIn("", glob.JoinByWildcards(namePlaceholder.Split(template, -1)))) > 0
}

// inspect implements roleconfig.Role.Inspect.
func (b *roleBuilder) inspect(ctx context.Context, claims []state.Claim) connector.Inspection {
	stored := StoredProgress{Pipeline: b.plan.File().Pipeline.Name, Claims: claims}
	if b.DataDir != "" {
		stored.NodeDirs = []string{b.DataDir}
	}
	return Inspect(ctx, b.plan, b.name, stored, false)
}
