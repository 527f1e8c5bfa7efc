package resources

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"weir/internal/base/platform"
)

// The environment variables that limit a process to some GPUs.
const (
	// cudaVariable is read by NVIDIA's runtime, and by AMD's unless hipVariable has a value.
	cudaVariable = "CUDA_VISIBLE_DEVICES"
	hipVariable  = "HIP_VISIBLE_DEVICES"
	// rocrVariable applies to AMD's GPUs before the other two, which number the remaining ones from 0.
	rocrVariable = "ROCR_VISIBLE_DEVICES"
)

// GPUVariables lists the variables with which a role would override the GPUs that it gets.
var GPUVariables = []string{cudaVariable, hipVariable, rocrVariable}

const (
	// listTimeout bounds nvidia-smi, which hangs if the driver does, and needs seconds to wake idle GPUs.
	listTimeout = 30 * time.Second
	// maxGPUs is far more than one machine has.
	maxGPUs = 1024
	// maxQuotedRunes limits how much of the output of a failed nvidia-smi an error repeats.
	maxQuotedRunes = 300
)

// A GPUList has the GPUs that the processes of a node may use.
type GPUList struct {
	Names []string // as CUDA_VISIBLE_DEVICES names them
	// Problem says why some may be missing, or is "".
	Problem string

	isFromHIP bool // Names is the value of hipVariable, which a process must not inherit.
}

// VisibleGPUs returns the GPUs that this process has inherited, or else all of the machine.
var VisibleGPUs = sync.OnceValue(func() GPUList {
	return findGPUs(os.LookupEnv, sync.OnceValue(listNVIDIAGPUs), func() int { return countAMDGPUs("/") })
})

// Env returns the variables that limit a process to some GPUs of the list.
func (l GPUList) Env(names []string) []string {
	value := strings.Join(names, ",")
	if l.isFromHIP {
		return []string{cudaVariable + "=" + value, hipVariable + "=" + value}
	}
	return []string{cudaVariable + "=" + value}
}

// findGPUs chooses the source of the list. It calls listNVIDIA only if the variables do not decide.
func findGPUs(lookupEnv func(string) (string, bool), listNVIDIA func() GPUList, countAMD func() int) GPUList {
	// Beside NVIDIA's GPUs, hipVariable is about others, such as an integrated one.
	if value, _ := lookupEnv(hipVariable); value != "" && len(listNVIDIA().Names) == 0 {
		return GPUList{Names: parseGPUVariable(value), isFromHIP: true}
	}
	if value, isSet := lookupEnv(cudaVariable); isSet {
		return GPUList{Names: parseGPUVariable(value)}
	}
	nvidia := listNVIDIA()
	if len(nvidia.Names) > 0 {
		return nvidia
	}
	if value, isSet := lookupEnv(rocrVariable); isSet {
		return GPUList{Names: numbersBelow(len(parseGPUVariable(value)))}
	}
	amdCount := countAMD()
	if nvidia.Problem == "" {
		return GPUList{Names: numbersBelow(amdCount)}
	}
	if amdCount > 0 { // An integrated GPU must not hide that NVIDIA's driver is broken.
		nvidia.Problem += "; to use AMD's GPUs, list them in " + hipVariable
	}
	return nvidia
}

func numbersBelow(count int) (numbers []string) {
	for i := range min(count, maxGPUs) {
		numbers = append(numbers, strconv.Itoa(i))
	}
	return numbers
}

// listNVIDIAGPUs runs nvidia-smi. It is no problem if that is not installed.
func listNVIDIAGPUs() GPUList {
	ctx, cancel := context.WithTimeout(context.Background(), listTimeout)
	defer cancel()
	var output bytes.Buffer
	cmd := exec.CommandContext(ctx, "nvidia-smi", "-L")
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &output, &output, time.Second
	err := platform.Start(cmd, syscall.SIGKILL)
	if err == nil {
		err = platform.Wait(cmd)
	}
	list := GPUList{Names: parseGPUList(output.String())} // One broken GPU makes it fail, although it lists the others.
	switch {
	case err == nil, errors.Is(err, exec.ErrNotFound):
	case ctx.Err() != nil:
		list.Problem = fmt.Sprintf("nvidia-smi -L has not ended within %v", listTimeout)
	default:
		list.Problem = describeFailure(err, output.String())
	}
	return list
}

// describeFailure quotes what a failed nvidia-smi has printed, apart from the GPUs.
func describeFailure(err error, output string) string {
	var words []string
	for line := range strings.Lines(output) {
		if !gpuLinePattern.MatchString(line) && !instanceLinePattern.MatchString(line) {
			words = append(words, strings.Fields(line)...)
		}
	}
	if len(words) == 0 {
		return fmt.Sprintf("nvidia-smi -L has failed with %v", err)
	}
	return fmt.Sprintf("nvidia-smi -L has failed with %v: %.*q", err, maxQuotedRunes, strings.Join(words, " "))
}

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
