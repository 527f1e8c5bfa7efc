package resources

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"

	"weir/internal/base/platform"
)

// GPUVariable is the environment variable that limits a process to some GPUs.
const GPUVariable = "CUDA_VISIBLE_DEVICES"

const (
	// listTimeout bounds nvidia-smi, which hangs if the driver does, and needs seconds to wake idle GPUs.
	listTimeout = 30 * time.Second
	// maxGPUs is far more than one machine has.
	maxGPUs = 1024
)

// VisibleGPUs returns the GPUs that this process has inherited, or else all of the machine.
var VisibleGPUs = sync.OnceValue(func() []string {
	if value, isSet := os.LookupEnv(GPUVariable); isSet {
		return parseGPUVariable(value)
	}
	ctx, cancel := context.WithTimeout(context.Background(), listTimeout)
	defer cancel()
	var list bytes.Buffer
	cmd := exec.CommandContext(ctx, "nvidia-smi", "-L")
	cmd.Stdout, cmd.WaitDelay = &list, time.Second
	if platform.Start(cmd, syscall.SIGKILL) == nil {
		_ = platform.Wait(cmd) // One broken GPU makes it fail, although it lists the others.
	}
	return parseGPUList(list.String())
})

// parseGPUVariable reads the list as CUDA does, up to its first entry that hides all further GPUs. Slurm writes
// NoDevFiles for a job without any.
func parseGPUVariable(value string) (gpus []string) {
	for entry := range strings.SplitSeq(value, ",") {
		entry = strings.TrimSpace(entry)
		if entry == "" || entry[0] == '-' || entry == "NoDevFiles" || entry == "none" || len(gpus) == maxGPUs {
			break
		}
		gpus = append(gpus, entry)
	}
	return gpus
}

// The lines of nvidia-smi -L. A GPU that is split into instances (MIG) is followed by a line for each.
var (
	gpuLinePattern      = regexp.MustCompile(`^GPU (\d+):`)
	instanceLinePattern = regexp.MustCompile(`^\s+MIG .*\(UUID: (MIG-[^),\s]+)\)`)
)

// parseGPUList returns the numbers of the listed GPUs. The instances of a GPU take its place.
func parseGPUList(list string) (gpus []string) {
	followsGPU := false
	for line := range strings.Lines(list) {
		if match := gpuLinePattern.FindStringSubmatch(line); match != nil {
			gpus, followsGPU = append(gpus, match[1]), true
		} else if match := instanceLinePattern.FindStringSubmatch(line); match != nil {
			if followsGPU {
				gpus = gpus[:len(gpus)-1]
			}
			gpus, followsGPU = append(gpus, match[1]), false
		}
	}
	return gpus[:min(len(gpus), maxGPUs)]
}
