package cmdchain

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"weir/internal/worker/workerconfig"
)

func TestScriptWithoutShebangFallsBackToShell(t *testing.T) {
	tool := filepath.Join(t.TempDir(), "grep")
	if err := os.WriteFile(tool, []byte("read -r code; exit $code\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	step, err := Command{Text: tool, Argv: []string{tool}}.NewStep(workerconfig.Config{})
	if err != nil {
		t.Fatal(err)
	}
	h := &Handler{Commands: []Step{step}}
	err = h.runCommands(t.Context(), []byte("7\n"), &blockOutput{partialChunk: NewChunk(), holdBackBytes: minHoldBackBytes})
	if f, ok := errors.AsType[*CommandError](err); !ok || f.Code != 7 {
		t.Errorf("got %v, want exit 7", err)
	}
}
