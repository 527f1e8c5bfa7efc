package platform

import (
	"math"
	"testing"
	"testing/fstest"
)

func TestCPUQuota(t *testing.T) {
	const groups, fs = "proc/self/cgroup", "sys/fs/cgroup/"
	for name, c := range map[string]struct {
		files map[string]string
		want  float64
	}{
		"no cgroups":  {nil, math.Inf(1)},
		"no quota":    {map[string]string{groups: "0::/\n", fs + "cpu.max": "max 100000\n"}, math.Inf(1)},
		"a container": {map[string]string{groups: "0::/\n", fs + "cpu.max": "50000 100000\n"}, 0.5},
		"a slice above the service": {map[string]string{
			groups: "0::/a.slice/b.service\n", fs + "a.slice/cpu.max": "200000 100000\n", fs + "a.slice/b.service/cpu.max": "300000 100000\n",
		}, 2},
		"version 1, with the host's path": {map[string]string{
			groups: "5:cpuset:/x\n4:cpu,cpuacct:/docker/f00\n", fs + "cpu,cpuacct/cpu.cfs_quota_us": "150000\n", fs + "cpu,cpuacct/cpu.cfs_period_us": "100000\n",
		}, 1.5},
		"version 1 without a quota": {map[string]string{
			groups: "4:cpu:/\n", fs + "cpu/cpu.cfs_quota_us": "-1\n", fs + "cpu/cpu.cfs_period_us": "100000\n",
		}, math.Inf(1)},
	} {
		root := fstest.MapFS{}
		for path, text := range c.files {
			root[path] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := cpuQuota(root); got != c.want {
			t.Errorf("%s: a quota of %v CPUs, want %v", name, got, c.want)
		}
	}
}
