package session

import (
	"weir/internal/exitcode"
	"weir/internal/responsecache/cachestore"
)

// checkAnswers refuses a run that remembers or forgets answers without a data dir.
func (s *Session) checkAnswers() error {
	if err := s.Plan.CheckResponseCache(s.Plan.Roles()...); err != nil {
		return exitcode.Wrap(exitcode.Config, err)
	}
	if len(s.Forget) > 0 && s.DataDir == "" {
		return exitcode.Errorf(exitcode.Usage, "--forget needs the --data-dir that has the answers")
	}
	return nil
}

// forgetAnswers does what --forget asks for. The data dir is locked.
func (s *Session) forgetAnswers() error {
	for _, role := range s.Forget {
		if err := cachestore.DeleteResponses(cachestore.DirPath(s.DataDir), role, s.Plan.File().RoleFingerprint(role).Digest); err != nil {
			return err
		}
		sentence := "the answers of role " + role + " are forgotten"
		if s.Dir.Again {
			sentence += "; to ask again for the lines that were read, add --from-start"
		}
		s.Verb.Notify(sentence)
	}
	return nil
}
