package publish

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// newTestMove returns a publication that replaces the text "old" by "new", which has the same size and time.
func newTestMove(t *testing.T) (p Publication, from, to string) {
	dir, at := t.TempDir(), time.Unix(1e9, 0)
	from, to = filepath.Join(dir, "new"), filepath.Join(dir, "old")
	err := errors.Join(os.WriteFile(from, []byte("new"), 0o644), os.WriteFile(to, []byte("old"), 0o600),
		os.Chtimes(from, at, at), os.Chtimes(to, at, at))
	move, moveErr := NewMove(from, to)
	if err = errors.Join(err, moveErr); err != nil {
		t.Fatal(err)
	}
	return Publication{Steps: []Step{move}}, from, to
}

func TestPublicationNoticesAMissingSource(t *testing.T) {
	p, from, _ := newTestMove(t)
	if err := errors.Join(os.Remove(from), p.Apply()); !errors.Is(err, ErrLost) {
		t.Errorf("got %v, want %v", err, ErrLost)
	}
}

func TestPublicationKeepsTheMode(t *testing.T) {
	p, _, to := newTestMove(t)
	if err := p.Apply(); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Stat(to); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("got %v and %v, want the mode 600", info, err)
	}
}

func TestPublicationChecksAllStepsFirst(t *testing.T) {
	for name, want := range map[string]error{
		"missing/" + strings.Repeat("x", 300): syscall.ENAMETOOLONG,
		"old/below":                           syscall.ENOTDIR,
		".":                                   syscall.EISDIR,
	} {
		p, from, to := newTestMove(t)
		p.Steps = append(p.Steps, Step{From: from, To: filepath.Join(filepath.Dir(to), name), Stamp: p.Steps[0].Stamp})
		err := p.Apply()
		if text, _ := os.ReadFile(to); !errors.Is(err, want) || string(text) != "old" {
			t.Errorf("%.20s: got %v and %q, want %v and the old text", name, err, text, want)
		}
	}
}

func FuzzLoadPublication(f *testing.F) {
	f.Add(`{"steps":[{"from":"\"a\"","to":"\"b\"","stamp":{"size":1}}],"staging_dirs":["\"c\""]}`)
	f.Fuzz(func(t *testing.T, text string) {
		path := filepath.Join(t.TempDir(), "steps")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := LoadPublication(path, filepath.Dir(path)); err != nil && !errors.Is(err, ErrLost) {
			t.Errorf("got %v, want nil or %v", err, ErrLost)
		}
	})
}
