package check

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// rareBranches lists exactly the branches that weir's source code reports.
func TestRareBranchesMatchSourceCode(t *testing.T) {
	call := regexp.MustCompile(`(?:[sS]ometimes|reportRareBranch)\("([^"]+)"\)`)
	var reported []string
	for _, pkg := range []string{"stream", "gossip", "consensus", "node"} {
		err := filepath.WalkDir(filepath.Join("..", "..", "..", pkg), func(path string, d fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
				return err
			}
			text, err := os.ReadFile(path)
			for _, m := range call.FindAllStringSubmatch(string(text), -1) {
				reported = append(reported, m[1])
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	slices.Sort(reported)
	reported = slices.Compact(reported)
	for _, b := range reported {
		if !slices.Contains(rareBranches, b) {
			t.Errorf("the product reports %q, which is not in the list", b)
		}
	}
	for _, b := range rareBranches {
		if !slices.Contains(reported, b) {
			t.Errorf("the list has %q, which the product never reports", b)
		}
	}
	if len(reported) < 20 {
		t.Errorf("found only %d branches", len(reported))
	}
}

func TestUnreached(t *testing.T) {
	one, other := map[string]uint64{rareBranches[0]: 1}, map[string]uint64{rareBranches[2]: 3, "no branch": 1}
	got := Unreached(one, other)
	want := slices.Concat(rareBranches[1:2], rareBranches[3:])
	if !slices.Equal(got, want) {
		t.Errorf("never reached: %q, want %q", got, want)
	}
}
