package main

import (
	_ "embed"
	"fmt"
	"io/fs"
	"regexp"
	"strings"
)

// The files that are added to Go's sources.
var (
	//go:embed runtime.go.txt
	runtimeFile string
	//go:embed context.go.txt
	contextFile string
)

// An edit replaces an anchor, a piece of text that must occur exactly once in a function of Go's sources. No edit adds
// a line before the end of a file, so stack traces have the line numbers of the originals.
type edit struct {
	file        string // relative to GOROOT/src
	function    string // empty for the entire file
	anchor      string
	replacement string // $0 stands for the anchor
}

var edits = []edit{
	// Goroutines take turns.
	{"runtime/proc.go", "ready", "runqput(mp.p.ptr(), gp, next)", "exactEnqueue(mp.p.ptr(), gp, next, exactBlockedByProgram(gp))"},
	{"runtime/proc.go", "newproc", "runqput(pp, newg, true)", "exactEnqueue(pp, newg, true, newg.bubble != nil)"},
	{"runtime/proc.go", "park_m", "\tschedule()", "if exactBlockedByProgram(gp) { exactPassTurn() }; $0"},
	{"runtime/proc.go", "goexit0", "gdestroy(gp)", "hadTurn := gp.bubble != nil; $0; if hadTurn { exactPassTurn() }"},
	{"runtime/proc.go", "Gosched", "mcall(gosched_m)", "if getg().bubble != nil { mcall(exactYield); return }; $0"},
	{"runtime/synctest.go", "synctestRun", "gp.bubble = bubble", "$0; exact.inBubble, exact.turnTaken = true, true"},
	{"runtime/synctest.go", "synctestRun", "gp.bubble = nil", "$0; exact.inBubble = false"},
	{"runtime/synctest.go", "synctestRun", "runqput(pp, bubble.main, true)", "exactEnqueue(pp, bubble.main, true, true)"},

	// The seed breaks ties.
	{"runtime/select.go", "selectgo", "cheaprandn(uint32(norder + 1))", "exactTieBreak() % uint32(norder+1)"},
	{"runtime/time.go", "", "t.rand = cheaprand()", "t.rand = exactTieBreak()"},
	{"context/context.go", "", "children map[canceler]struct{}", "children map[canceler]uint64"},
	{"context/context.go", "", "make(map[canceler]struct{})", "make(map[canceler]uint64)"},
	{"context/context.go", "", "p.children[child] = struct{}{}", "p.children[child] = exactRand()"},
	{"context/context.go", "", "for child := range c.children", "for _, child := range sortedByRank(c.children)"},

	// Maps have fixed hashes. See also mapSeedFiles.
	{"internal/runtime/maps/runtime.go", "", "bootstrapRand runtime.bootstrapRand", "bootstrapRand runtime.exactHashKey"},
	{"runtime/rand.go", "maps_rand", "return rand()", "return exactMapOrder()"},
	{"internal/sync/hashtriemap.go", "", "uintptr(runtime_rand())", "0"},
	{"internal/runtime/maps/table.go", "", "it.entryOffset = rand()", "$0; if m.dirLen > 0 && m.used > 1 { exactTraceRange(typ.Key) }"},

	// Random numbers are seeded.
	{"math/rand/rand.go", "", "runtime_rand runtime.rand", "runtime_rand runtime.exactRand"},
	{"math/rand/v2/rand.go", "", "runtime_rand runtime.rand", "runtime_rand runtime.exactRand"},
	{"hash/maphash/maphash.go", "", "runtime_rand runtime.rand", "runtime_rand runtime.exactRand"},
	{"crypto/internal/sysrand/rand.go", "", `"os"`, `$0; "runtime"`},
	{"crypto/internal/sysrand/rand.go", "Read", "(b []byte) {", "$0 if runtime.ExactRead(b) { return }"},

	// The machine does not show: its speed, the times of its garbage collections, or its number of processors.
	{"runtime/sema.go", "internal_sync_nanotime", "return nanotime()", "if b := getg().bubble; b != nil { return b.now }; $0"},
	{"runtime/mgc.go", "clearpools", "poolcleanup != nil", "$0 && !exact.inBubble"},
	{"runtime/proc.go", "schedinit", `gogetenv("GOMAXPROCS")`, `"1"`},
	{"runtime/debug.go", "NumCPU", "int(numCPUStartup)", "2"},

	// Keys are predictable, so they must never protect real traffic.
	{"syscall/syscall_unix.go", "Socket", "(fd int, err error) {", "$0 return -1, EPERM"},
}

// mapSeedFiles are the files in internal/runtime/maps that pass a map's own seed to a hash function. The compiler seeds
// maps on the stack by itself, so the seed is masked wherever it is used.
var mapSeedFiles = []string{"map.go", "runtime.go", "runtime_fast32.go", "runtime_fast64.go", "runtime_faststr.go", "table.go"}

// mapSeedArgument matches a map's seed in the arguments of a call.
var mapSeedArgument = regexp.MustCompile(`m\.seed([,)])`)

// editSources returns the contents of all edited and added files, by their paths in src, which is GOROOT/src.
func editSources(src fs.FS) (map[string]string, error) {
	files := map[string]string{"runtime/exact.go": runtimeFile, "context/exact.go": contextFile}
	for _, name := range mapSeedFiles {
		path := "internal/runtime/maps/" + name
		text, err := fs.ReadFile(src, path)
		if err != nil {
			return nil, err
		}
		if !mapSeedArgument.Match(text) {
			return nil, fmt.Errorf("%s does not use a map's seed", path)
		}
		files[path] = mapSeedArgument.ReplaceAllString(string(text), "m.seed&0$1")
	}
	files["internal/runtime/maps/runtime.go"] += "\n//go:linkname exactTraceRange\nfunc exactTraceRange(*abi.Type)\n"
	for _, e := range edits {
		if files[e.file] == "" {
			text, err := fs.ReadFile(src, e.file)
			if err != nil {
				return nil, err
			}
			files[e.file] = string(text)
		}
		edited, err := e.apply(files[e.file])
		if err != nil {
			return nil, err
		}
		files[e.file] = edited
	}
	return files, nil
}

// apply returns the edited text of e's file.
func (e edit) apply(text string) (string, error) {
	start, scope := 0, text
	if e.function != "" {
		start = strings.Index(text, "\nfunc "+e.function+"(")
		if start < 0 {
			return "", fmt.Errorf("%s has no function %s", e.file, e.function)
		}
		scope, _, _ = strings.Cut(text[start:], "\n}\n")
	}
	if n := strings.Count(scope, e.anchor); n != 1 {
		return "", fmt.Errorf("%s has %q %d times", e.file, e.anchor, n)
	}
	return text[:start] + strings.Replace(text[start:], e.anchor, strings.ReplaceAll(e.replacement, "$0", e.anchor), 1), nil
}
