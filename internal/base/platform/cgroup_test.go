package platform

import (
	"testing"
	"testing/fstest"
)

func TestMemoryLimit(t *testing.T) {
	for name, c := range map[string]struct {
		cgroup string
		files  map[string]string
		want   int64 // 0 for no limit
	}{
		"no cgroups":            {},
		"no limit":              {"0::/", map[string]string{"memory.max": "max"}, 0},
		"a container":           {"0::/", map[string]string{"memory.max": "1000"}, 1000},
		"a tighter parent":      {"0::/a/b", map[string]string{"a/memory.max": "500", "a/b/memory.max": "1000"}, 500},
		"a throttled service":   {"0::/a", map[string]string{"a/memory.max": "1000", "a/memory.high": "800"}, 800},
		"version 1":             {"4:memory:/docker/f00", map[string]string{"memory/memory.limit_in_bytes": "700"}, 700},
		"version 1 without one": {"4:memory:/", map[string]string{"memory/memory.limit_in_bytes": "9223372036854771712"}, 0},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.cgroup + "\n")}}
		for path, text := range c.files {
			root["sys/fs/cgroup/"+path] = &fstest.MapFile{Data: []byte(text + "\n")}
		}
		if got, isLimited := memoryLimit(root); isLimited != (c.want > 0) || isLimited && got != c.want {
			t.Errorf("%s: got %d, %v, want %d", name, got, isLimited, c.want)
		}
	}
}
