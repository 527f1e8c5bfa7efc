package cli

import (
	"bytes"
	"encoding/hex"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/topology"
)

func TestStartUsage(t *testing.T) {
	t.Setenv(secretEnv, strings.Repeat("0", 64))
	for _, tt := range []struct {
		args string
		code int
		want string
	}{
		{"--role a", 2, "--role a needs --file FILE, which defines it, or its program after --"},
		{"--role a --role b", 2, "several --role flags require --file, which defines the roles"},
		{"--role a --role a --file f", 2, "the same --role is given twice"},
		{"--role a --role b -- cat", 2, "a program after -- needs exactly one --role, not 2"},
		{"-- cat", 2, "a program after -- needs exactly one --role, not 0"},
		{"--role a --file f -- cat", 2, "the role's program comes from --file or after --, not from both"},
		{"cat", 2, `unexpected argument "cat": the program of a role comes after --`},
		{"--role a/b/c! -- cat", 2, `--role: the name "c!" has '!' in it`},
		{"--id a/b", 2, `--id: the name "a/b" has '/' in it`},
		{"--capacity -1", 2, "--capacity -1: choose 1 to 4096"},
		{"--capacity 4097", 2, "--capacity 4097: choose 1 to 4096"},
		{"--zone a/b", 2, "--zone: "},
		{"--voters 6", 2, "--voters 6: choose 1 to 5"},
		{"--tag a.b", 2, `--tag a.b: the name "a.b" has '.' in it`},
		{"--tag" + strings.Repeat(" g --tag", 16) + " g", 2, "--tag: there are 17, at most 16 are allowed"},
		{"--join=", 2, "--join is empty: give it a value, or leave it out"},
		{"--data-dir=", 2, "--data-dir is empty: give it a value, or leave it out"},
		{"--role= -- cat", 2, "--role is empty: give it a value, or leave it out"},
		{"--join here", 2, "--join here: expected HOST:PORT, such as 10.0.0.1:7411"},
		{"--join 127.0.0.1:1,,", 2, "--join is empty"},
		{"--listen nowhere", 2, "--listen nowhere: expected HOST:PORT or :PORT"},
		{"--listen 127.0.0.1:0 --join 10.0.0.1:7411", 2, "10.0.0.1:7411, on another machine, cannot reach that address: give --advertise"},
		{"--listen 127.0.0.1:0 --advertise 0.0.0.0", 2, "other nodes cannot reach that address: give --advertise an address of this machine"},
		{"--secret-file s", 2, "the secret is set by both WEIR_SECRET and --secret-file: use only one of them"},
		{"--file nosuch.yaml", 78, "nosuch.yaml: there is no such file"},
		{"--role nosuch --file ../../examples/machines/factors.yaml", 2, "pipeline factors has no role nosuch: it has factor, numbers, out"},
		{"--role a -- nosuchprogram", 78, "role a: run nosuchprogram: no program of that name on PATH"},
		{"--role a -- ./nosuchprogram", 78, "role a: "},
	} {
		t.Run(tt.args, func(t *testing.T) {
			var stdout, stderr bytes.Buffer
			code := execute(nil, append([]string{"start"}, strings.Fields(tt.args)...), &stdout, &stderr)
			if code != tt.code || !strings.Contains(stderr.String(), "weir: "+tt.want) && !strings.Contains(stderr.String(), tt.want) {
				t.Errorf("exit %d, stderr:\n%s\nwant %d, %q", code, &stderr, tt.code, tt.want)
			}
			if lines := strings.Count(stderr.String(), "\n"); lines > 2 || code != 2 && lines != 1 {
				t.Errorf("%d lines:\n%s", lines, &stderr)
			}
		})
	}
}

// TestQualifiedRoleName checks that a bare --role refers to the pipeline of --file, or to every pipeline without a
// file.
func TestQualifiedRoleName(t *testing.T) {
	f := &pipefile.File{Pipeline: topology.Pipeline{Name: "p"}}
	for _, tt := range []struct{ file, role, want string }{
		{"p.yaml", "work", "p/work"},
		{"p.yaml", "p/work", "p/work"},
		{"p.yaml", "*/work", "work"},
		{"", "work", "work"},
		{"", "q/work", "q/work"},
		{"", "*/work", "work"},
	} {
		cfg := startConfig{File: tt.file}
		if got := cfg.qualifiedRoleName(f, tt.role); got != tt.want {
			t.Errorf("--file %q --role %s serves %s, want %s", tt.file, tt.role, got, tt.want)
		}
	}
}

// TestMachineName checks that a machine without a distinctive hostname cannot mistake another machine's files for its
// own.
func TestMachineName(t *testing.T) {
	for _, tc := range []struct{ id, host, want string }{
		{"", "a.example", "a.example"}, {"n1", "a.example", ""}, {"", "localhost", ""}, {"", "localhost.localdomain", ""}, {"", "", ""},
	} {
		cfg := startConfig{ID: tc.id}
		if got := cfg.machineName(func() (string, error) { return tc.host, nil }); got != tc.want {
			t.Errorf("node %q on %q: machine %q, want %q", tc.id, tc.host, got, tc.want)
		}
	}
}

func TestLoadSecret(t *testing.T) {
	good := strings.Repeat("0f", 32)
	file := func(text string) string {
		path := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	for _, tt := range []struct {
		name, env, file, want string
		code                  int
	}{
		{"none", "", "", "", 0},
		{"environment", good + "\n", "", good, 0},
		{"file", "", file(good + "\n"), good, 0},
		{"truncated", good[:60], "", "WEIR_SECRET has 60 characters, but a secret has 64: was it copied completely?", 2},
		{"a password", "hunter2", "", "it cannot be a password, so generate one with weir cluster secret", 2},
		{"a password of digits", "123456", "", "it cannot be a password", 2},
		{"a line too much", "", file(good + "\n" + good), " has 129 characters, but a secret has 64", 2},
		{"an empty file", "", file(""), " has 0 characters, but a secret has 64", 2},
		{"a long file", "", file(strings.Repeat("x", 1<<20)), " has 4096 characters, but a secret has 64", 2},
		{"no hex", strings.Repeat("0g", 32), "", "WEIR_SECRET has a character that is not a hex digit: generate a secret with weir cluster secret", 2},
		{"no file", "", "/nosuch/secret", "secret file: open /nosuch/secret: no such file or directory", 78},
	} {
		got, err := loadSecret(tt.env, tt.file, io.Discard)
		var coded *exitcode.Error
		switch {
		case tt.code == 0:
			if want, _ := hex.DecodeString(tt.want); err != nil || !bytes.Equal(got, want) {
				t.Errorf("%s: %x, %v", tt.name, got, err)
			}
		case !errors.As(err, &coded) || coded.Code != tt.code || !strings.Contains(err.Error(), tt.want):
			t.Errorf("%s: %v, want %q", tt.name, err, tt.want)
		case strings.Contains(err.Error(), "0f0f"):
			t.Errorf("%s: the secret is in the error: %v", tt.name, err)
		}
	}
	open := file(good)
	if err := os.Chmod(open, 0o644); err != nil {
		t.Fatal(err)
	}
	var warned bytes.Buffer
	if _, err := loadSecret("", open, &warned); err != nil || !strings.Contains(warned.String(), "(mode 0644), who may join the cluster with it: chmod 600 it\n") {
		t.Errorf("of a file that others may read: %v, %q", err, &warned)
	}
	if a, b := newSecret(), newSecret(); len(a) != secretBytes || slices.Equal(a, b) {
		t.Errorf("new secrets %x and %x", a, b)
	}
}

// TestJoinHint checks that the hint sends nobody to a loopback address from another machine.
func TestJoinHint(t *testing.T) {
	for _, tt := range []struct {
		addr   string
		secret []byte
		want   string
	}{
		{"10.0.0.1:7411", nil, "on another machine with the same secret (the role is optional):\n  weir start --join 10.0.0.1:7411 --role"},
		{"127.0.0.1:7411", []byte{1}, "on this machine (the role is optional):\n  WEIR_SECRET=01 weir start --join 127.0.0.1:7411 --listen 127.0.0.1:0 --role"},
	} {
		if got := joinHint(tt.addr, tt.secret); !strings.Contains(got, tt.want) {
			t.Errorf("joinHint(%q) = %q, want it to contain %q", tt.addr, got, tt.want)
		}
	}
}
