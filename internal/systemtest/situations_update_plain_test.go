package systemtest

import (
	"maps"
	"slices"
	"strings"

	"weir/internal/failure/exitcode"
)

// This file has the steps of an updateScenario that run the plain command, or --resume.

// plainRun checks that the plain command leaves the output of a fresh run, or fails and leaves the earlier one. Only the user's
// choices excuse a difference, and numbered files that were moved away. It reports whether the output is now that of a fresh run.
func (s *updateScenario) plainRun() (isFresh bool) {
	before := s.outputVersions()
	code, output := s.run()
	switch {
	case code == exitcode.Config && strings.Contains(output, "since upsert deletes none"):
		return false
	case code != 0:
		if after := s.outputVersions(); code != exitcode.Config || !maps.Equal(before, after) {
			s.violate("the plain run has exited with %d, and changed the output from %v to %v:\n%s", code, before, after, output)
		}
		return s.setDeletedAsAdvised(output) && s.plainRun()
	// What --resume has left cannot be repaired once the output holds history.
	case s.addsReplacedInput(), s.since.hasResumed && (len(s.deleted) > 0 && !s.design.hasOwnOutputs() || s.since.hasMovedParts):
		s.startOver()
	case s.since.hasMovedParts:
		return false
	}
	s.compareWithFreshRun("after the plain run")
	return true
}

// addsReplacedInput reports whether the user has chosen to keep the results of lines that a file no longer has.
func (s *updateScenario) addsReplacedInput() bool {
	return s.since.hasReplaced && s.design.changed == "add"
}

// setDeletedAsAdvised gives the tap one of the values that a rejection offers, and reports whether it offers any.
func (s *updateScenario) setDeletedAsAdvised(rejection string) bool {
	if !strings.Contains(rejection, "give its tap deleted: keep") {
		return s.setChangedAsAdvised(rejection)
	}
	if s.design.deleted != "" {
		s.violate("weir asks for the key deleted, which is set:\n%s", rejection)
	}
	if s.design.deleted = "keep"; strings.Contains(rejection, "deleted: drop") && s.rng.IntN(2) == 1 {
		s.design.deleted = "drop"
		s.copiesBeforeDrop = len(s.copiesKept())
		clear(s.deleted)
	}
	s.logf("set deleted: %s", s.design.deleted)
	s.writeProject("project", nil)
	return true
}

// setChangedAsAdvised is setDeletedAsAdvised for the key "changed".
func (s *updateScenario) setChangedAsAdvised(rejection string) bool {
	offered := slices.DeleteFunc([]string{"add", "replace"}, func(value string) bool { return !strings.Contains(rejection, "changed: "+value) })
	if len(offered) == 0 {
		return false
	}
	if s.design.changed != "" || s.design.deleted == "drop" || s.design.hasOwnOutputs() {
		s.violate("weir asks for the key changed without need:\n%s", rejection)
	}
	s.design.changed = offered[s.rng.IntN(len(offered))]
	s.logf("set changed: %s", s.design.changed)
	s.writeProject("project", nil)
	return true
}

func (s *updateScenario) resume() {
	s.since.hasResumed = true
	if code, output := s.run("--resume"); code != 0 && code != exitcode.Config {
		s.violate("--resume has failed:\n%s", output)
	}
	if s.afterResume != nil {
		s.afterResume(s.path("state"))
	}
}
