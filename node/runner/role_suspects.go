package runner

import (
	"encoding/json"
	"os"
	"path/filepath"

	"weir/internal/base/atomicfile"
	"weir/internal/breaker"
)

// carrySuspects makes the breaker of a batch run keep its suspects in the data directory between runs. The file is only
// a hint: without it, a run that has nothing but bad records left stops as in an outage. cfg may be nil.
func (rr *roleRunner) carrySuspects(cfg *breaker.Config) {
	if cfg == nil || cfg.Policy != breaker.StopWhenStalled || rr.DataDir == "" {
		return
	}
	path := filepath.Join(rr.DataDir, "suspects-"+rr.key.Role+".json")
	if data, err := os.ReadFile(path); err == nil && json.Unmarshal(data, &cfg.EarlierSuspects) != nil {
		cfg.EarlierSuspects = nil
	}
	cfg.SaveSuspects = func(suspects []breaker.Suspect) {
		if err := writeSuspects(path, suspects); err != nil {
			rr.Log.Warn("cannot store which records have failed", "role", rr.key.Role, "err", err)
		}
	}
}

func writeSuspects(path string, suspects []breaker.Suspect) error {
	if len(suspects) == 0 {
		return os.RemoveAll(path) // succeeds if there is no file
	}
	data, err := json.Marshal(suspects)
	if err != nil {
		return err
	}
	return atomicfile.Replace(path, data, false)
}
