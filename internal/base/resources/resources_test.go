package resources

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func TestDivide(t *testing.T) {
	const many, half = 4096, One / 2
	machine := Machine{CPUs: 8, Memory: 20 << 30, GPUs: []string{"a", "b", "c"}}
	gpus := func(amount Amount, limit int) Request { return Request{Needs{GPUs: amount}, limit} }
	for name, c := range map[string]struct {
		requests []Request
		want     string
	}{
		"cores":                      {[]Request{{Needs{CPUs: 3 * One}, many}}, "[{2 []}]"},
		"half a core":                {[]Request{{Needs{CPUs: half}, many}}, "[{16 []}]"},
		"memory":                     {[]Request{{Needs{Memory: 8 << 30}, 8}}, "[{2 []}]"},
		"procs":                      {[]Request{{Needs{CPUs: One, Memory: 1 << 30}, 3}}, "[{3 []}]"},
		"too large":                  {[]Request{{Needs{CPUs: 9 * One}, many}, {Needs{Memory: 21 << 30}, 8}}, "[{0 []} {0 []}]"},
		"cores count for each role":  {[]Request{{Needs{CPUs: 8 * One}, many}, {Needs{CPUs: 8 * One}, many}}, "[{1 []} {1 []}]"},
		"one GPU each":               {[]Request{gpus(One, many)}, "[{3 [[a] [b] [c]]}]"},
		"two GPUs each":              {[]Request{gpus(2*One, many)}, "[{1 [[a b]]}]"},
		"memory limits GPUs":         {[]Request{{Needs{GPUs: One, Memory: 8 << 30}, many}}, "[{2 [[a] [b]]}]"},
		"fractions spread first":     {[]Request{gpus(half, 4)}, "[{4 [[a] [b] [c] [a]]}]"},
		"roles take turns":           {[]Request{gpus(One, many), gpus(One, many)}, "[{2 [[a] [c]]} {1 [[b]]}]"},
		"procs leaves GPUs":          {[]Request{gpus(One, 1), gpus(One, many)}, "[{1 [[a]]} {2 [[b] [c]]}]"},
		"entire GPUs come first":     {[]Request{gpus(half, 1), gpus(half, 1), gpus(2*One, 1)}, "[{1 [[c]]} {1 [[c]]} {1 [[a b]]}]"},
		"a role gets none":           {[]Request{gpus(3*One, many), gpus(One, many)}, "[{1 [[a b c]]} {0 []}]"},
		"an unfit role takes no GPU": {[]Request{{Needs{GPUs: One, CPUs: 9 * One}, many}, gpus(3*One, many)}, "[{0 []} {1 [[a b c]]}]"},
	} {
		if got := fmt.Sprint(machine.Divide(c.requests)); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

// No GPU is given out more than once, and no role could have had another process.
func TestDivideFillsButNeverOverfillsGPUs(t *testing.T) {
	for seed := range uint64(500) {
		random := rand.New(rand.NewPCG(seed, 0))
		machine := Machine{CPUs: 4}
		for i := range random.IntN(9) {
			machine.GPUs = append(machine.GPUs, strconv.Itoa(i))
		}
		requests := make([]Request, 1+random.IntN(4))
		for i := range requests {
			requests[i] = Request{Needs{GPUs: []Amount{250, 333, 500, 750, One, 2 * One}[random.IntN(6)]}, 1 + random.IntN(8)}
		}
		grants, used := machine.Divide(requests), make(map[string]Amount)
		for i, g := range grants {
			for _, gpu := range slices.Concat(g.GPUs...) {
				if used[gpu] += min(requests[i].GPUs, One); used[gpu] > One {
					t.Fatalf("seed %d: %v overfills GPU %s: %v", seed, requests, gpu, grants)
				}
			}
		}
		for i, g := range grants {
			free := slices.DeleteFunc(slices.Clone(machine.GPUs), func(gpu string) bool { return used[gpu]+min(requests[i].GPUs, One) > One })
			if limit := requests[i].MaxProcesses; g.Processes > limit || g.Processes < limit && len(free) >= int(max(requests[i].GPUs/One, 1)) {
				t.Fatalf("seed %d: %v got %v, with GPUs %v free", seed, requests, grants, free)
			}
		}
	}
}

const splitGPUList = `GPU 0: A100 (UUID: GPU-1)
  MIG 3g.20gb     Device  0: (UUID: MIG-a)
  MIG 3g.20gb     Device  1: (UUID: MIG-b)
Unable to determine the device handle for gpu 0000:02:00.0: Unknown Error
GPU 2: A100 (UUID: GPU-3)
`

func TestParseGPUs(t *testing.T) {
	for value, want := range map[string]string{"": "", "-1": "", "NoDevFiles": "", "2, 5": "2 5", "0,-1,1": "0", "GPU-a,": "GPU-a"} {
		if got := strings.Join(parseGPUVariable(value), " "); got != want {
			t.Errorf("%s=%s gives %q, want %q", cudaVariable, value, got, want)
		}
	}
	for list, want := range map[string]string{splitGPUList: "MIG-a MIG-b 2", "No devices were found\n": ""} {
		if got := strings.Join(parseGPUList(list), " "); got != want {
			t.Errorf("%q gives %q, want %q", list, got, want)
		}
	}
}

// A process gets its GPUs as a list, which must not gain or lose entries.
func FuzzParseGPUs(f *testing.F) {
	f.Add(splitGPUList)
	f.Add("0,GPU-a,-1")
	f.Fuzz(func(t *testing.T, text string) {
		for _, gpus := range [][]string{parseGPUList(text), parseGPUVariable(text)} {
			if again := parseGPUVariable(strings.Join(gpus, ",")); !slices.Equal(again, gpus) {
				t.Errorf("%q becomes %q", gpus, again)
			}
		}
	})
}
