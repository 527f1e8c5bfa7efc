package resources

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestFindGPUs(t *testing.T) {
	type env = map[string]string
	none, two, broken := GPUList{}, GPUList{Names: []string{"0", "1"}}, GPUList{Problem: "it failed"}
	for name, c := range map[string]struct {
		env         env
		nvidia      GPUList
		amd         int
		want        string // the variables of a process that gets all GPUs
		wantProblem string
	}{
		"no GPU":                  {nil, none, 0, "CUDA=", ""},
		"NVIDIA before AMD":       {nil, two, 3, "CUDA=0,1", ""},
		"AMD":                     {nil, none, 3, "CUDA=0,1,2", ""},
		"CUDA's list":             {env{cudaVariable: "5"}, two, 3, "CUDA=5", ""},
		"CUDA's empty list":       {env{cudaVariable: "", rocrVariable: "1"}, two, 3, "CUDA=", ""},
		"HIP's list":              {env{hipVariable: "2,3", cudaVariable: "0"}, broken, 4, "CUDA=2,3 HIP=2,3", ""},
		"HIP's empty list":        {env{hipVariable: "", cudaVariable: "1"}, none, 4, "CUDA=1", ""},
		"HIP beside NVIDIA":       {env{hipVariable: "-1"}, two, 1, "CUDA=0,1", ""},
		"ROCR's list":             {env{rocrVariable: "3,GPU-a"}, none, 4, "CUDA=0,1", ""},
		"HIP's list within ROCR":  {env{rocrVariable: "2,3", hipVariable: "1"}, none, 4, "CUDA=1 HIP=1", ""},
		"a broken driver":         {nil, broken, 0, "CUDA=", "it failed"},
		"a broken driver and AMD": {nil, broken, 1, "CUDA=", "it failed; to use AMD's GPUs, list them in HIP_VISIBLE_DEVICES"},
	} {
		lookupEnv := func(name string) (string, bool) {
			value, isSet := c.env[name]
			return value, isSet
		}
		list := findGPUs(lookupEnv, func() GPUList { return c.nvidia }, func() int { return c.amd })
		got := strings.ReplaceAll(strings.Join(list.Env(list.Names), " "), "_VISIBLE_DEVICES", "")
		if got != c.want || list.Problem != c.wantProblem {
			t.Errorf("%s: got %q and the problem %q, want %q and %q", name, got, list.Problem, c.want, c.wantProblem)
		}
	}
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
		t.Fatal(err)
	}
}

func TestListNVIDIAGPUs(t *testing.T) {
	for name, c := range map[string]struct {
		script string
		want   GPUList
	}{
		"not installed": {},
		"it works":      {"echo 'GPU 0: A'; echo a warning >&2", GPUList{Names: []string{"0"}}},
		"it is silent":  {"exit 9", GPUList{Problem: "nvidia-smi -L has failed with exit status 9"}},
		"one GPU is lost": {"echo 'GPU 0: A'; echo 'GPU is'; echo lost >&2; exit 15",
			GPUList{Names: []string{"0"}, Problem: `nvidia-smi -L has failed with exit status 15: "GPU is lost"`}},
	} {
		dir := t.TempDir()
		t.Setenv("PATH", dir)
		if c.script != "" {
			writeFile(t, filepath.Join(dir, "nvidia-smi"), "#!/bin/sh\n"+c.script+"\n")
		}
		if got := listNVIDIAGPUs(); !slices.Equal(got.Names, c.want.Names) || got.Problem != c.want.Problem {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

// The machine has a CPU and three GPUs, of which a container has got two.
func TestCountAMDGPUs(t *testing.T) {
	root := t.TempDir()
	for node, p := range []struct{ simds, minor int }{{0, 0}, {440, 128}, {440, 129}, {440, 130}} {
		path := filepath.Join(root, strings.Replace(amdPropertiesPattern, "*", fmt.Sprint(node), 1))
		writeFile(t, path, fmt.Sprintf("cpu_cores_count 0\nsimd_count %d\ndrm_render_minor %d\n", p.simds, p.minor))
	}
	for _, device := range []string{"renderD0", "renderD128", "renderD130"} {
		writeFile(t, filepath.Join(root, "dev/dri", device), "")
	}
	if got := countAMDGPUs(root); got != 2 {
		t.Errorf("got %d GPUs, want 2", got)
	}
}
