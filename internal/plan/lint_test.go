package plan

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"weir/internal/pipefile"
)

func TestRefusals(t *testing.T) {
	refused, err := txtar.ParseFile("testdata/refused.txtar")
	if err != nil || len(refused.Files) == 0 {
		t.Fatalf("there are no cases: %v", err)
	}
	for _, file := range refused.Files {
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
