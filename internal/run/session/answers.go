package session

import (
	"weir/internal/answers"
	"weir/internal/base/exit"
)

// checkAnswers refuses a run that remembers or forgets answers without a data dir.
func (s *Session) checkAnswers() error {
	if err := s.Plan.CheckRemembered(s.Plan.Roles()...); err != nil {
		return exit.With(exit.Config, err)
	}
	if len(s.Forget) > 0 && s.DataDir == "" {
		return exit.Errorf(exit.Usage, "--forget needs the --data-dir that has the answers")
	}
	return nil
}

// forgetAnswers does what --forget asks for. The data dir is locked.
func (s *Session) forgetAnswers() error {
	for _, role := range s.Forget {
		if err := answers.Forget(answers.In(s.DataDir), role, s.Plan.File().Decider(role).Digest); err != nil {
			return err
		}
		sentence := "the answers of role " + role + " are forgotten"
		if s.Dir.Again {
			sentence += "; to ask again for the lines that were read, add --from-start"
		}
		s.Verb.Say(sentence)
	}
	return nil
}
