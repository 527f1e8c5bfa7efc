package secretrotation

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"weir/internal/cluster/secretfile"
)

// A node that restarts with an unchanged command line has the same secrets as before.
func TestStoreRestoresSecretsAfterRestart(t *testing.T) {
	a, b, c := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32), bytes.Repeat([]byte{3}, 32)
	for name, tt := range map[string]struct {
		dir     bool
		mode    os.FileMode // mode of the secret file; 0 means no file
		durable bool
	}{
		"environment and data dir": {true, 0, true}, "read-only file and data dir": {true, 0o400, true}, "file and data dir": {true, 0o600, true},
		"file": {false, 0o600, true}, "read-only file": {false, 0o400, false}, "environment": {false, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := StoreConfig{Given: a, First: secretName(a), NoSync: true}
			if tt.dir {
				cfg.Dir = t.TempDir()
			}
			if tt.mode != 0 {
				cfg.File = filepath.Join(t.TempDir(), "secret")
				if err := os.WriteFile(cfg.File, fmt.Appendf(nil, "%x\n", a), tt.mode); err != nil {
					t.Fatal(err)
				}
			}
			restart := func() *Store {
				if tt.mode != 0 {
					cfg.Given = secretfile.TryLoad(cfg.File)[0]
				}
				if !tt.dir {
					cfg.First = secretName(cfg.Given)
				}
				s, err := OpenStore(cfg)
				if err != nil || s.IsUnknownSecret() {
					t.Fatalf("the secret is refused: %v", err)
				}
				return s
			}
			for i, want := range [][][]byte{{a, b}, {b}, {b, c}, {c}} {
				s := restart()
				if err := s.save(want); err != nil || s.isDurable() != tt.durable {
					t.Fatalf("step %d: %v, lasts %v", i, err, s.isDurable())
				}
				if !tt.durable {
					want = [][]byte{a}
				}
				if got := restart().Secrets; !slices.EqualFunc(got, want, bytes.Equal) {
					t.Errorf("step %d: got %x, want %x", i, got, want)
				}
			}
		})
	}
}

func TestSecretFileOfAnotherClusterIsNotRewritten(t *testing.T) {
	a, b, other := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32), bytes.Repeat([]byte{9}, 32)
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, fmt.Appendf(nil, "%x\n", other), 0o600); err != nil {
		t.Fatal(err)
	}
	s, err := OpenStore(StoreConfig{Given: a, First: secretName(a), File: file})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.save([][]byte{a, b}); err != nil || s.isDurable() || !bytes.Equal(secretfile.TryLoad(file)[0], other) {
		t.Errorf("%v, lasts %v, the file has %x", err, s.isDurable(), secretfile.TryLoad(file))
	}
}
