package systemtest

import (
	"maps"
	"strings"
)

// keepResults adds a comment to the signer's code and removes it again, and accepts each edit with --keep-results. No output
// may change, and no update may name a file that no role reads. It must follow an update.
func (s *updateScenario) keepResults() {
	script := map[string]string{"program": "perl/sign.pl", "function": "py/version.py"}[s.design.signer]
	if s.design.tap == perFileTap {
		script = "files/files.pl"
	}
	s.logf("comment on %s, and add to notes.txt", script)
	s.write("project/notes.txt", strings.Join(s.steps, "\n"))
	before, code := s.outputVersions(), s.design.files()[script]
	for _, text := range []string{code + "# a comment\n", code} {
		s.write("project/"+script, text)
		exitCode, output := s.run("--keep-results", "sign")
		s.requireSuccess(exitCode, output)
		if after := s.outputVersions(); !maps.Equal(before, after) || !strings.Contains(output, "although "+script) {
			s.violate("--keep-results has changed the output from %v to %v, or missed the edit:\n%s", before, after, output)
		}
		if strings.Contains(output, "notes.txt") {
			s.violate("no role has read notes.txt, but the update has printed:\n%s", output)
		}
	}
}
