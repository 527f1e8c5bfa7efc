package cli

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"weir/internal/tier"
)

// importRules lists, for each package of this module, the other packages that it may import. The rules keep all imports
// pointing in one direction. A test fails on any import that is not listed, so a new package needs a row.
//
// If two packages need the same thing, it is either a basic concept that belongs in topology, or really two things.
const importRules = `
internal/tier                      <-
topology                           <-
stream/wire                        <-
stream/mux/internal/tunnel         <- topology
stream/mux                         <- topology, stream/mux/internal/tunnel
stream/internal/*                  <- topology, stream/wire
stream/internal/batching           <- stream/internal/link, stream/internal/meter
stream/internal/keysplit           <- stream/internal/idpath, stream/internal/lineage, stream/internal/seqpath
stream/internal/sourcestate        <- stream/internal/meter
stream/internal/watermark          <- stream/internal/dedup
stream                             <- topology, stream/wire, stream/internal/*
gossip                             <- topology
internal/record/sendsplit          <- topology
consensus/state                    <- topology, internal/record/sendsplit
consensus/internal/wire            <-
consensus/internal/logstore        <- consensus/state
consensus/internal/raftnode        <- topology, consensus/state, consensus/internal/logstore, consensus/internal/wire
consensus                          <- topology, consensus/state, consensus/internal/*
internal/cluster/positionfile      <- consensus/state
internal/base/*                    <-
internal/state                     <- stream, stream/wire
internal/state/*                   <- stream, stream/wire, internal/state, internal/state/store
internal/state/shardhost           <- topology, consensus/state, internal/state/replica
internal/state/cachestore          <- topology, stream, consensus/state, internal/state/*
internal/expr/*                    <- internal/expr/pattern
internal/step, internal/step/*     <- topology, stream, internal/expr/*, internal/step/*, internal/state, internal/state/operator, internal/state/store, internal/connector/*
internal/worker/post                          <- stream
internal/base/pipes                         <-
internal/worker/blame              <-
internal/worker/calls              <- stream
internal/worker/proc               <- stream, internal/base/pipes
internal/worker/pool               <- stream, internal/base/pipes, internal/worker/blame, internal/worker/calls, internal/worker/proc
internal/worker/line               <- stream, internal/worker/calls, internal/worker/proc, internal/worker/pool
internal/worker/frame              <- stream, internal/worker/readwatch, internal/worker/calls, internal/worker/proc, internal/worker/pool
internal/worker/endpoint           <- stream, internal/worker/post, internal/worker/calls
internal/worker/callfilter         <- stream, internal/expr/jq
sdk                                <-
internal/worker/function           <- sdk
internal/worker/docmerge           <- stream
internal/worker/remember           <- stream
internal/worker/readwatch          <-
internal/worker                        <- internal/worker/*, internal/ship/largefile, stream, internal/worker/post, internal/base/pipes
internal/connector                 <- topology, stream, internal/connector/text, internal/connector/csv, internal/connector/filetable
internal/connector/*               <- internal/ship/largefile, topology, stream, stream/wire, internal/connector, internal/connector/*, internal/expr/*, internal/worker/endpoint, internal/worker/post, internal/base/pipes, internal/worker, internal/jobs, consensus/state
internal/project                   <-
internal/project/environment       <- internal/project, internal/ship
internal/pipefile/casefile         <- internal/expr/jq
internal/pipefile/roleversion      <-
internal/pipefile                  <- topology, internal/project, internal/worker/function, internal/pipefile/casefile, internal/pipefile/roleversion, internal/connector, internal/connector/*, internal/step, internal/expr/jq, internal/step/kind, internal/step/window, internal/worker
internal/plan                      <- internal/worker/callfilter, internal/worker/function, internal/step/lookup, topology, stream, internal/pipefile, internal/connector, internal/connector/*, internal/step, internal/step/window, internal/worker
internal/plan/rerun                <- topology, internal/plan, internal/pipefile, internal/pipefile/roleversion, internal/connector, internal/connector/*, internal/step, internal/step/window
node/spec                          <- topology, internal/pipefile, internal/plan
node/tap, node/sink                <- stream, internal/connector/*
internal/cli/bench                         <- stream
internal/assemble/cmdchain         <- stream, internal/base/pipes, node/tap, internal/worker, internal/connector/text
internal/ship                      <- topology, stream/mux
internal/ship/largefile            <- topology, stream, internal/ship
internal/servertest                    <- internal/tier
internal/servertest/kfake              <-
internal/servertest/s3cat              <-
internal/servertest/withservers        <- internal/servertest
internal/whole                         <- stream, node/sink, node/tap, internal/base/pipes, internal/connector/file/write, internal/state/store
internal/dead                          <- stream/wire
internal/jobs/admit                <- topology, stream
internal/jobs                      <- internal/jobs/admit, topology, stream, consensus/state
node/job                           <- internal/jobs
node/api                           <- topology, internal/jobs, internal/dead
internal/cluster/runmonitor        <- node/api
internal/page                          <- topology
node/internal/healthreport         <- node/api
node/internal/netpaths             <- topology, consensus/state, stream/mux, node/api
node/internal/quiesce              <- topology
node/internal/report                        <- node/internal/healthreport, topology, stream, stream/mux, gossip, consensus/state, node/api
node/internal/host                          <- node/api
node/internal/why                           <- topology, stream, consensus/state, node/api, node/internal/report
node/internal/metrics                       <- node/internal/healthreport, node/api, topology, stream, gossip, consensus/state, node/internal/report
node/internal/peers                         <- topology, consensus/state, stream/mux, node/api
node/internal/orchestrator                  <- node/internal/netpaths, topology, gossip, consensus, node/internal/report, consensus/state, internal/jobs
node/internal/names                         <- topology, consensus/state, node/api
node/internal/links                         <- topology, stream, stream/mux, gossip, consensus/state
node/internal/runner                        <- internal/project, internal/worker/readwatch, internal/worker/frame, internal/dead, internal/connector/filetable, internal/ship/largefile, internal/cluster/positionfile, internal/state/cachestore, internal/record/sendsplit, node/internal/quiesce, internal/jobs/admit, node/internal/healthreport, topology, stream, stream/mux, stream/wire, consensus, consensus/state, node/api, node/internal/report, internal/worker, node/internal/links, internal/jobs, internal/connector, internal/state, internal/state/shardhost, internal/state/store, internal/step
node/internal/proposal          <- gossip, consensus, consensus/state, node/api
node/internal/secretrotation       <- topology, gossip, consensus, consensus/state, stream/mux, node/api, node/internal/peers, node/internal/proposal
node/internal/jobserver/processor       <- node/internal/proposal, topology, stream, consensus/state, node/api, internal/jobs, node/internal/peers, internal/worker/endpoint
node/internal/jobserver/queue           <- topology, gossip, consensus, node/api, internal/jobs, node/internal/names, node/internal/peers, node/internal/jobserver/processor, node/internal/proposal, internal/worker/endpoint, consensus/state, node/internal/orchestrator, node/internal/report
internal/connector/deadrow         <- internal/connector/parquet, internal/dead
node/internal/letters                       <- internal/connector/deadrow, internal/ship/largefile, internal/step, topology, stream, consensus/state, node/api, internal/dead, internal/jobs, node/internal/names, node/internal/peers, node/internal/runner
node/internal/fullbackup           <- internal/connector, internal/connector/filetable, topology, stream, stream/wire, gossip, consensus, consensus/state, node/api, internal/dead, node/internal/letters, node/internal/runner, node/internal/quiesce, node/internal/proposal, internal/ship, internal/state/*
node/internal/admin                         <- node/internal/fullbackup, internal/connector/text, internal/connector, internal/pipefile, internal/plan, internal/plan/rerun, node/internal/quiesce, node/internal/healthreport, node/internal/jobserver/queue, node/internal/proposal, topology, stream, gossip, consensus, consensus/state, node/api, internal/jobs, internal/dead, node/internal/letters, node/internal/names, node/internal/orchestrator, node/internal/peers, node/internal/report, node/internal/runner, node/tap, node/internal/host, node/internal/why, node/internal/metrics, internal/step
internal/assemble                  <- internal/worker/function, internal/worker/readwatch, internal/project, internal/project/environment, internal/ship, topology, stream, consensus/state, internal/pipefile, internal/plan, internal/plan/rerun, internal/connector, internal/connector/*, internal/state/*, internal/step, internal/step/window, internal/jobs, node/internal/runner, node/sink, node/tap, internal/whole, internal/worker
node                               <- all of the above
internal/run/ssh                   <- topology, node
internal/run/supervisor            <- internal/state/cachestore, node, node/api, internal/plan, internal/connector/kinds, internal/cluster/runmonitor
internal/run                       <- topology, node, node/api, node/internal/report, node/spec, node/tap, internal/plan, internal/assemble, internal/connector/kinds, internal/cluster/runmonitor, internal/run/ssh, internal/run/supervisor, internal/connector/text
internal/run/datadir               <- stream, internal/pipefile/roleversion, internal/connector/file/write, internal/connector/deadrow, internal/connector/filetable, internal/assemble, internal/cluster/positionfile, internal/state/cachestore, topology, consensus, consensus/state, internal/state/upsertcheck, node, node/api, internal/dead, internal/pipefile, internal/plan, internal/plan/rerun, internal/connector, internal/connector/kinds, internal/cluster/runmonitor
internal/run/session               <- internal/connector/file/write, internal/worker/function, internal/worker/callfilter, node/internal/admin, internal/connector/filetable, internal/state/cachestore, topology, node, node/api, internal/dead, node/internal/letters, internal/pipefile, internal/plan, internal/plan/rerun, internal/assemble, stream, internal/state/upsertcheck, internal/connector, internal/connector/kinds, internal/cluster/runmonitor, internal/run, internal/run/datadir, internal/run/supervisor
internal/run/testcases             <- internal/ship/largefile, topology, stream, node, node/api, node/job, node/spec, internal/worker, internal/worker/callfilter, internal/worker/endpoint, internal/connector/*, internal/step, internal/expr/jq, internal/pipefile/casefile, internal/run, internal/pipefile, internal/plan, internal/assemble
internal/run/dryrun                <- internal/ship/largefile, topology, stream, node, node/api, node/spec, internal/connector, internal/connector/kinds, internal/run, internal/pipefile, internal/plan, internal/assemble, internal/worker/callfilter
internal/run/pipe                  <- topology, stream, node, node/spec, internal/run, internal/assemble/cmdchain, internal/base/pipes, node/sink, node/tap, internal/worker, internal/connector/text, internal/connector/kinds, internal/connector/file/write
mapreduce                          <- topology, stream, node, node/sink, node/tap, internal/run
sim/internal/draw                           <-
sim/internal/fault                          <- stream, node/sink, sim/internal/draw
sim/internal/check                          <- topology
sim/internal/load                           <- topology, stream, node, internal/dead, node/sink, internal/whole, sim/internal/draw, sim/internal/fault, sim/internal/check
sim/internal/simmodel                  <- topology, stream, node, node/api, node/spec, internal/whole, internal/worker, internal/connector, internal/connector/kinds, internal/run/testcases, consensus/state, stream/wire, internal/state, internal/state/shardhost, internal/state/operator, internal/state/store, sim/internal/fault, sim/internal/check, sim/internal/load, internal/pipefile, internal/plan, internal/assemble
sim/internal/simmodel/*                <-
sim/internal/exactbuild            <-
sim                                <- sim/internal/simmodel, internal/connector/kinds, consensus, consensus/state, topology, stream, node, node/api, node/internal/links, node/internal/runner, node/spec, sim/internal/draw, sim/internal/fault, sim/internal/check, sim/internal/load, internal/plan
sim/internal/simpage               <- sim/internal/simmodel, node/api, internal/page, sim, sim/internal/check
sim/simcmd                <- topology, node, node/api, node/spec, sim, sim/internal/check, sim/internal/simmodel, sim/internal/simmodel/*, sim/internal/simpage, internal/pipefile, internal/plan, internal/run/testcases
internal/cli/benchmark             <- topology, node, node/api, internal/cli/bench
internal/cli                       <- topology, internal/cli/*, internal/run, internal/run/*, internal/cluster/runmonitor, internal/assemble/cmdchain, internal/ship, internal/pipefile/casefile, internal/connector, internal/connector/file, internal/connector/kinds, node, node/*, internal/pipefile, internal/plan, internal/plan/rerun, internal/assemble, internal/connector/text
cmd/weir, cmd/node, cmd/weir-sim   <- internal/cli
internal/compat                    <-
.                                  <- topology, stream, node, node/spec, internal/cli, internal/run, internal/pipefile, internal/plan, internal/plan/rerun, internal/assemble
examples/library                   <-
examples/users, bench/loop         <-
bench/internal/driver              <-
bench, bench/links, bench/sick     <- bench/internal/driver
bench/nexmark, bench/queues        <- bench/internal/driver
bench/failover                     <- bench/internal/driver
packaging                          <-
`

// leafPackages may be imported by every package outside internal/base, and import only each other and internal/base.
// Unlike internal/base, they know about weir.
const leafPackages = `
internal/connector/badinput, internal/cli/benchharness, internal/failure/breaker, internal/record/brokermsg, internal/cluster/callerdir, internal/record/chunksize
internal/configkey, internal/connector/fileseries, internal/failure/exitcode, internal/record/fieldprune, internal/record/fileref, internal/failure/health
internal/backupfile, internal/failure/reasoncode, internal/record/linelimit, internal/record/outputsplit, internal/responsecache, internal/cluster/secretfile
internal/failure/deadreason, internal/expr/urltemplate, internal/record/document, internal/record/takeover, internal/responsecache/importlist
internal/record/tableslice, internal/formatversion, internal/responsecache/readlist, internal/record/replayorder
`

// matchesPackage reports whether list includes pkg. The entry DIR/* matches all packages below DIR.
func matchesPackage(list []string, pkg string) bool {
	return slices.ContainsFunc(list, func(entry string) bool {
		dir, all := strings.CutSuffix(entry, "*")
		return entry == pkg || all && strings.HasPrefix(pkg, dir)
	})
}

// allowedImports returns the packages that pkg may import, and whether the rules mention pkg at all. Every package may
// import those under internal/base, and all others may also import leafPackages.
func allowedImports(table map[string][]string, pkg string) (allowed []string, known bool) {
	leaves := splitNames(leafPackages)
	if slices.Contains(leaves, pkg) {
		return append(leaves, "internal/base/*"), true
	}
	for entry, row := range table {
		if matchesPackage([]string{entry}, pkg) {
			allowed, known = append(allowed, row...), true
		}
	}
	if !strings.HasPrefix(pkg, "internal/base/") {
		allowed = append(allowed, leaves...)
	}
	return append(allowed, "internal/base/*"), known
}

// moduleRules lists, for each third-party module, the packages that may import it. A large dependency is confined to
// one package, so that replacing it affects only that package. A new module needs a row, and a good reason.
const moduleRules = `
github.com/hashicorp/memberlist    <- gossip
github.com/hashicorp/raft          <- consensus, consensus/internal/logstore, consensus/internal/raftnode
github.com/hashicorp/go-hclog      <- consensus
go.etcd.io/bbolt                   <- consensus/internal/logstore, internal/dead, internal/connector/filetable
github.com/cockroachdb/pebble      <- internal/state/store
github.com/quic-go/quic-go         <- stream/mux, internal/cli/bench, bench/links
github.com/klauspost/compress      <- internal/backupfile, stream/internal/linkio, internal/worker/endpoint, internal/connector/*, bench/links
github.com/parquet-go/parquet-go   <- internal/connector/parquet
github.com/andybalholm/brotli      <- internal/connector/parquet
github.com/golang/snappy           <- internal/connector/parquet
github.com/pierrec/lz4             <- internal/connector/parquet
go.yaml.in/yaml                    <- internal/configkey
github.com/DataDog/sketches-go     <- internal/step/aggregate
github.com/compose-spec            <- internal/pipefile
github.com/git-pkgs/gitignore      <- internal/project
github.com/sirupsen/logrus         <- internal/pipefile
github.com/itchyny/gojq            <- internal/expr/jq
github.com/itchyny/timefmt-go      <- internal/expr/jq
github.com/robfig/cron             <- internal/base/cron
mvdan.cc/sh                        <- internal/base/glob, internal/base/shellcmd
github.com/bmatcuk/doublestar      <- internal/base/glob
github.com/pelletier/go-toml       <- internal/project, packaging
golang.org/x/text                  <- internal/project, internal/configkey, internal/connector/csv, internal/connector/text, internal/connector/filetable
github.com/spf13/cobra             <- internal/cli, sim/simcmd
github.com/spf13/pflag             <- internal/cli
github.com/minio/minio-go          <- internal/servertest, internal/servertest/s3cat
github.com/aws/aws-sdk-go-v2       <- internal/connector/s3
github.com/aws/smithy-go           <- internal/connector/s3
github.com/twmb/franz-go           <- internal/connector/kafka, internal/servertest, internal/servertest/kfake, bench/nexmark
github.com/jackc/pgx               <- internal/connector/postgres, bench/queues
github.com/redis/rueidis           <- internal/connector/redis, internal/servertest
modernc.org/sqlite                 <- internal/connector/sqlite
github.com/google/btree            <- consensus/state
github.com/zeebo/xxh3              <- internal/record/document, internal/record/tableslice, stream/internal/*, internal/worker/docmerge, internal/ship/largefile, consensus/state, stream, stream/wire, internal/assemble, node, node/internal/runner, internal/worker, internal/connector/*, internal/run/ssh, internal/state/upsertcheck, internal/step, internal/step/dedupe
github.com/tidwall/gjson           <- stream, internal/expr/urltemplate, internal/base/jsonl
github.com/danielgtaylor/huma      <- node/api
github.com/prometheus              <- node/internal/metrics, node/internal/host, internal/base/platform
golang.org/x/net                   <- stream/mux, internal/connector/http
golang.org/x/time                  <- node/api
golang.org/x/sync                  <- *
golang.org/x/sys                   <- *
github.com/goreleaser/nfpm         <- packaging
github.com/google/go-containerregistry <- packaging
golang.org/x/crypto/chacha20poly1305 <- gossip
golang.org/x/crypto/x509roots      <- packaging
github.com/hibiken/asynq           <- bench/queues
github.com/riverqueue              <- bench/queues
github.com/nats-io                 <- bench/links
google.golang.org/grpc             <- bench/links
github.com/anishathalye            <- tests
github.com/chromedp                <- tests
github.com/getkin/kin-openapi      <- tests
github.com/google/go-cmp           <- tests
github.com/hashicorp/go-metrics    <- tests
github.com/rogpeppe/go-internal    <- tests
github.com/santhosh-tekuri         <- tests
go.uber.org/goleak                 <- tests
k8s.io                             <- tests
sigs.k8s.io                        <- tests
pgregory.net/rapid                 <- tests
`

const (
	// maxFileLines is the length above which a file must be split. Comment lines count neither here nor in a function.
	maxFileLines = 500
	// maxFunctionLines is about two screens. Tests are exempt, since a table of cases adds length but no complexity.
	maxFunctionLines = 100
)

// TestImportRules enforces importRules and moduleRules. Test files may import any package of this module: they exercise
// several packages together, and nothing imports them.
func TestImportRules(t *testing.T) {
	mayImport, mayUse := parseImportRules(importRules), parseRuleTable(moduleRules)
	for _, f := range readModuleSources(t) {
		allowed, known := allowedImports(mayImport, f.pkg)
		if !known {
			t.Errorf("%s: package %s has no row in importRules", f.path, f.pkg)
			continue
		}
		for _, imp := range f.imports {
			if imported, ok := strings.CutPrefix(imp, "weir/"); ok {
				if imported != f.pkg && !f.isTest && !matchesPackage(allowed, imported) {
					t.Errorf("%s imports %s: %s may import only %q", f.path, imported, f.pkg, allowed)
				}
				continue
			}
			if imp == "testing" && !f.isTest && f.pkg != "sim" && f.pkg != "internal/tier" {
				t.Errorf("%s imports testing outside a test", f.path)
			}
			if first, _, _ := strings.Cut(imp, "/"); !strings.Contains(first, ".") {
				continue // the standard library
			}
			if f.pkg == "topology" && !f.isTest {
				t.Errorf("%s imports %s: topology has the standard library only", f.path, imp)
			}
			users, ok := allowedImporters(mayUse, imp)
			switch {
			case !ok:
				t.Errorf("%s imports %s, which has no row in moduleRules", f.path, imp)
			case f.isTest:
			case !matchesPackage(users, f.pkg):
				t.Errorf("%s imports %s: only %q may", f.path, imp, users)
			}
		}
	}
}

func TestFileAndFunctionSizes(t *testing.T) {
	tier.Slow(t)
	for _, f := range readModuleSources(t) {
		if f.lines > maxFileLines {
			t.Errorf("%s has %d lines without its comments: split it, since the limit is %d", f.path, f.lines, maxFileLines)
		}
		if f.isTest {
			continue
		}
		for name, lines := range f.funcLines {
			if lines > maxFunctionLines {
				t.Errorf("%s: function %s has %d lines: the limit is %d", f.path, name, lines, maxFunctionLines)
			}
			if name == "init" {
				t.Errorf("%s has an init", f.path)
			}
		}
	}
}

// TestImportRulesForbidKnownEdges tests the rules themselves, with imports that they must forbid and must allow.
func TestImportRulesForbidKnownEdges(t *testing.T) {
	rules := parseImportRules(importRules)
	for from, to := range map[string]string{
		"topology": "stream", "stream": "stream/mux", "gossip": "consensus", "node/spec": "stream",
		"node/api": "node", "node": "sim", "sim": "stream/mux", "internal/cli": "stream", "internal/worker": "node/tap",
		"internal/base/*": "stream", "internal/connector/*": "node/spec",
	} {
		if matchesPackage(rules[from], to) {
			t.Errorf("the table lets %s import %s", from, to)
		}
	}
	for from, allowed := range rules {
		isRunPackage := func(to string) bool { return strings.HasPrefix(to+"/", "internal/run/") }
		if (from == "node" || matchesPackage(rules["node"], from)) && slices.ContainsFunc(allowed, isRunPackage) {
			t.Errorf("the table lets %s import a package of internal/run, which runs nodes", from)
		}
	}
	for from, to := range map[string]string{
		"stream": "stream/wire", "node": "stream/mux", "node/tap": "stream", "internal/cli": "node/sink", "sim": "node",
	} {
		if !matchesPackage(rules[from], to) {
			t.Errorf("the table does not let %s import %s", from, to)
		}
	}
}

// A sourceFile is the information about a Go file that the repository checks need.
type sourceFile struct {
	path, pkg string
	isTest    bool
	isMain    bool
	lines     int // without comments
	allLines  int
	imports   []string
	funcLines map[string]int // the length of the longest function with each name
}

// readModuleSources reads every Go file in the module.
func readModuleSources(t *testing.T) []sourceFile {
	t.Helper()
	root := filepath.Join("..", "..")
	var all []sourceFile
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && path != root && (strings.HasPrefix(d.Name(), ".") || d.Name() == "testdata"):
			return filepath.SkipDir
		case d.IsDir() || filepath.Ext(path) != ".go":
			return nil
		}
		rel, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}
		s, err := readSourceFile(path)
		s.path, s.pkg = rel, filepath.ToSlash(filepath.Dir(rel))
		all = append(all, s)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(all) < 10 {
		t.Fatalf("found only %d files: the rules would check nothing", len(all))
	}
	return all
}

func readSourceFile(path string) (sourceFile, error) {
	suite := slices.Contains([]string{"storetest", "taptest"}, filepath.Base(filepath.Dir(path))) // These packages hold test suites that several packages share.
	s := sourceFile{isTest: suite || strings.HasSuffix(path, "_test.go"), funcLines: make(map[string]int)}
	text, err := os.ReadFile(path)
	if err != nil {
		return s, err
	}
	lines := slices.Collect(strings.Lines(string(text)))
	s.lines, s.allLines = countCodeLines(lines), len(lines)
	set := token.NewFileSet()
	file, err := parser.ParseFile(set, path, text, parser.SkipObjectResolution)
	if err != nil {
		return s, err
	}
	s.isMain = file.Name.Name == "main"
	for _, imp := range file.Imports {
		name, err := strconv.Unquote(imp.Path.Value)
		if err != nil {
			return s, err
		}
		s.imports = append(s.imports, name)
	}
	for _, d := range file.Decls {
		if fn, ok := d.(*ast.FuncDecl); ok {
			n := countCodeLines(lines[set.Position(fn.Pos()).Line-1 : set.Position(fn.End()).Line])
			s.funcLines[fn.Name.Name] = max(n, s.funcLines[fn.Name.Name]) // Methods may share a name.
		}
	}
	return s, nil
}

// countCodeLines counts the lines that are not only a comment.
func countCodeLines(lines []string) (n int) {
	for _, line := range lines {
		if !strings.HasPrefix(strings.TrimSpace(line), "//") {
			n++
		}
	}
	return n
}

// parseRuleTable parses lines of the form "name, name <- name, name".
func parseRuleTable(text string) map[string][]string {
	table := make(map[string][]string)
	for line := range strings.Lines(strings.TrimSpace(text)) {
		left, right, _ := strings.Cut(line, "<-")
		for _, name := range splitNames(left) {
			table[name] = splitNames(right)
		}
	}
	return table
}

// parseImportRules is like parseRuleTable, but expands "all of the above".
func parseImportRules(text string) map[string][]string {
	table := parseRuleTable(text)
	var above []string
	for line := range strings.Lines(strings.TrimSpace(text)) {
		left, right, _ := strings.Cut(line, "<-")
		if strings.TrimSpace(right) == "all of the above" {
			table[strings.TrimSpace(left)] = slices.Clone(above)
		}
		above = append(above, splitNames(left)...)
	}
	return table
}

func splitNames(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' || r == '\n' })
}

// allowedImporters returns the packages that may import imp, according to the row of the module that contains it.
func allowedImporters(table map[string][]string, imp string) ([]string, bool) {
	for module, users := range table {
		if imp == module || strings.HasPrefix(imp, module+"/") {
			return users, true
		}
	}
	return nil, false
}

// TestOnlyPlanTraversesFileGraphs checks that only internal/plan derives meaning from the graph of a pipeline file.
// Other packages may traverse only pipelines that come from the Raft log.
func TestOnlyPlanTraversesFileGraphs(t *testing.T) {
	tier.Slow(t)
	walk := regexp.MustCompile(`\.Pipeline(\(\))?\.(Index\(|Upstream\(|Graph\.(In|Out)\()|range .*\.Pipeline(\(\))?\.Graph\.Edges`)
	knowsFiles := func(imp string) bool {
		return imp == "weir/internal/pipefile" || imp == "weir/internal/plan" || imp == "weir/node/spec"
	}
	for _, f := range readModuleSources(t) {
		if f.isTest || areaOf(f.pkg) == "plan" || f.pkg != "internal/pipefile" && !slices.ContainsFunc(f.imports, knowsFiles) {
			continue
		}
		text, err := os.ReadFile(filepath.Join("..", "..", f.path))
		if err != nil {
			t.Fatal(err)
		}
		if found := walk.Find(text); found != nil {
			t.Errorf("%s has %s: ask internal/plan instead", f.path, found)
		}
	}
}
