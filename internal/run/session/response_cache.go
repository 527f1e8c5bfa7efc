package session

import (
	"weir/internal/failure/exitcode"
)

// checkResponseCache rejects a run that needs the response cache but has no data directory to hold it. The cache stores
// the responses of roles with `remember`, and --forget deletes from it.
func (s *Session) checkResponseCache() error {
	if err := s.Plan.CheckResponseCache(s.Plan.Roles()...); err != nil {
		return exitcode.Wrap(exitcode.Config, err)
	}
	if len(s.Forget) > 0 && s.DataDir == "" {
		return exitcode.Errorf(exitcode.Usage, "--forget needs the --data-dir that has the responses")
	}
	return nil
}

// updateResponseCache carries out --keep and --forget, and records the current version of each role with `remember`. The
// data directory must be locked.
func (s *Session) updateResponseCache() error {
	if err := s.responses.BeginRun(); err != nil {
		return err
	}
	for _, role := range s.Forget {
		msg := "deleted the stored responses of role " + role
		if s.Dir.Again {
			msg += "; to repeat the calls for lines that were already read, add --from-start" + s.AdviceOnFlags()
		}
		s.Verb.Notify(msg)
	}
	return nil
}
