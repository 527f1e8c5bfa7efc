package resources

import (
	"os"
	"path/filepath"
	"strings"
)

// amdPropertiesPattern matches a file for each processor that AMD's compute driver (KFD) knows, including CPUs. Each of its
// lines has a name and a number. Reading those needs none of ROCm's tools, which PyTorch's wheels do not install.
const amdPropertiesPattern = "sys/class/kfd/kfd/topology/nodes/*/properties"

// countAMDGPUs counts the GPUs that AMD's runtime numbers: those whose device this process may open. In a container, the driver
// also lists the host's others. root is the root of the file system.
func countAMDGPUs(root string) (count int) {
	paths, _ := filepath.Glob(filepath.Join(root, amdPropertiesPattern)) // The pattern is valid.
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil { // The driver denies this for a GPU outside the process's cgroup.
			continue
		}
		properties := make(map[string]string)
		for line := range strings.Lines(string(text)) {
			name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
			properties[name] = value
		}
		isGPU := properties["simd_count"] != "" && properties["simd_count"] != "0"
		if isGPU && mayOpen(filepath.Join(root, "dev/dri/renderD"+properties["drm_render_minor"])) {
			count++
		}
	}
	return count
}

func mayOpen(device string) bool {
	f, err := os.OpenFile(device, os.O_RDWR, 0)
	if err != nil {
		return false
	}
	_ = f.Close() // Nothing was written.
	return true
}
