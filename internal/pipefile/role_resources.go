package pipefile

// This file parses the keys cpus, memory and gpus, which describe one process of a program or function.

import (
	"strconv"

	"weir/internal/base/resources"
	"weir/internal/configkey"
)

// The limits of one process are far above the size of any machine.
const (
	maxProcessUnits  = 1 << 16 // cores or GPUs
	maxProcessMemory = int64(1) << 60
)

// resourceKeyNames are the keys that resourceKeys declares.
var resourceKeyNames = []string{"cpus", "memory", "gpus"}

func (r *Role) resourceKeys() configkey.Set {
	amount := configkey.NewType(configkey.Schema{"type": "number", "exclusiveMinimum": 0}, readAmount)
	return configkey.Set{
		"cpus": amount.Bind(&r.Resources.CPUs, configkey.TuningOnly, "How many cores one process uses.").Unlogged().ShippedAsText(),
		"memory": configkey.Size(maxProcessMemory).Bind(&r.Resources.Memory, configkey.TuningOnly,
			"How much memory one process uses, as in 8GiB. A long-running process that passes it is replaced.").Unlogged().ShippedAsText(),
		"gpus": amount.Bind(&r.Resources.GPUs, configkey.TuningOnly, "How many GPUs one process gets. A fraction shares one.").Unlogged().ShippedAsText(),
	}
}

// readAmount rounds down to thousandths, so that three processes with 0.3333 share a GPU.
func readAmount(d *configkey.Decoder, n configkey.Node, key string) (resources.Amount, error) {
	const roundingError = 1e-6
	text, _ := configkey.Scalar(n)
	number, err := strconv.ParseFloat(text, 64)
	if isInRange := number >= 0.001 && number <= maxProcessUnits; err != nil || !isInRange {
		return 0, d.Errorf(n, "%s must be a number from 0.001 to %d, such as 1 or 0.5: remove the key if a process needs none", key, maxProcessUnits)
	}
	return resources.Amount(number*float64(resources.One) + roundingError), nil
}

// checkResourceKeys verifies that weir can give each process the GPUs that the role asks for.
func checkResourceKeys(d *configkey.Decoder, subject string, r Role, keyNodes map[string]configkey.Node) error {
	gpus := r.Resources.GPUs
	if gpus > resources.One && gpus%resources.One != 0 {
		return d.Errorf(keyNodes["gpus"], "%s has gpus: %v, but only a single GPU can be shared: write a whole number, or one below 1", subject, gpus)
	}
	for _, name := range resources.GPUVariables {
		if _, isSet := r.Env[name]; isSet && gpus > 0 {
			return d.Errorf(keyNodes["gpus"], "%s has gpus, which chooses its GPUs: remove %s from env, and set it for weir to limit that choice",
				subject, name)
		}
	}
	return nil
}
