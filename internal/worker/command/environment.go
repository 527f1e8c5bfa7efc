package command

// This file builds the environment variables of a role's processes.

import (
	"os"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/resources"
	"weir/internal/configkey"
	"weir/internal/worker/workerconfig"
)

// threadVariables set the size of the thread pools of OpenMP and the common BLAS libraries.
var threadVariables = []string{"OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS"}

// slotEnvFunc returns the proc.Program.SlotEnv for the variables that differ between the processes of a role.
func slotEnvFunc(cfg workerconfig.Config) func(slot int) []string {
	templates := slices.DeleteFunc(slices.Clone(cfg.Env), func(entry string) bool { return !dependsOnSlot(entry) })
	return func(slot int) (env []string) {
		for _, template := range templates {
			env = append(env, strings.ReplaceAll(template, configkey.SlotMarker, strconv.Itoa(slot)))
		}
		if len(cfg.GPUs) > 0 {
			env = append(env, resources.VisibleGPUs().Env(cfg.GPUs[slot%len(cfg.GPUs)])...)
		}
		return env
	}
}

func dependsOnSlot(entry string) bool { return strings.Contains(entry, configkey.SlotMarker) }

// appendThreadEnv sets all threadVariables, unless env has one of them. The libraries fall back on each other's variables, so
// setting the rest would override the user.
func appendThreadEnv(env []string, threads int) []string {
	isThreadVariable := func(entry string) bool {
		name, value, _ := strings.Cut(entry, "=")
		return value != "" && slices.Contains(threadVariables, name)
	}
	if threads == 0 || slices.ContainsFunc(env, isThreadVariable) {
		return env
	}
	for _, name := range threadVariables {
		env = append(env, name+"="+strconv.Itoa(threads))
	}
	return env
}

// buildEnv returns the environment of a role's processes. It is based on the node's own, without the cluster's secret
// and the user's token.
func buildEnv(cfg workerconfig.Config) []string {
	env := slices.DeleteFunc(os.Environ(), func(kv string) bool {
		return strings.HasPrefix(kv, "WEIR_SECRET=") || strings.HasPrefix(kv, "WEIR_TOKEN=")
	})
	env = append(env,
		"WEIR_PIPELINE="+cfg.Pipeline,
		"WEIR_ROLE="+cfg.Role,
		"WEIR_NODE="+cfg.Node,
		"PYTHONUNBUFFERED=1", // otherwise Python loses its buffered output when it crashes
	)
	env = append(env, cfg.Env...) // for duplicate names, os/exec uses the last value
	return slices.Clip(slices.DeleteFunc(appendThreadEnv(env, cfg.LibraryThreads), dependsOnSlot))
}
