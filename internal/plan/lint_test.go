package plan

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"weir/internal/pipefile"
)

// Each file in testdata/refused.txtar is named after a part of the error that it must cause.
func TestInvalidFilesAreRejected(t *testing.T) {
	cases, err := txtar.ParseFile("testdata/refused.txtar")
	if err != nil || len(cases.Files) == 0 {
		t.Fatalf("there are no cases: %v", err)
	}
	for _, file := range cases.Files {
		f, err := pipefile.Parse("/p/weir.yaml", file.Data, nil, Resolve)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(slices.DeleteFunc(New(f, RunMode{}).Lint(), func(p Problem) bool { return p.Severity != SeverityError }))
		}
		if !strings.Contains(got, file.Name) {
			t.Errorf("%s\n got %s\nwant %s", file.Data, got, file.Name)
		}
	}
}
