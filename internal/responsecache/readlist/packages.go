package readlist

// An installer records each Python distribution in a directory NAME-VERSION.dist-info of site-packages. Debian's packages may
// have NAME-VERSION.egg-info instead.

import (
	"crypto/sha256"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// fileListBySuffix names the file of a distribution in which each line starts with one of its top-level modules.
var fileListBySuffix = map[string]string{".dist-info": "RECORD", ".egg-info": "top_level.txt"}

// A distribution is one that is installed.
type distribution struct {
	name, version string
	fileList      string // the content of the file in fileListBySuffix
}

// A site has the distributions of one directory such as site-packages.
type site struct {
	all      []*distribution
	byModule map[string][]*distribution
}

// site reads a directory once for each Source. One that is gone has no distributions.
func (s *Source) site(name string) site {
	dir := s.Path(name)
	if known, exists := s.sites[dir]; exists {
		return known
	}
	found := site{byModule: make(map[string][]*distribution)}
	entries, _ := os.ReadDir(dir)
	for _, entry := range entries {
		suffix := filepath.Ext(entry.Name())
		name, version, _ := strings.Cut(strings.TrimSuffix(entry.Name(), suffix), "-")
		if fileListBySuffix[suffix] == "" || version == "" {
			continue
		}
		list, _ := os.ReadFile(filepath.Join(dir, entry.Name(), fileListBySuffix[suffix])) // Without it, only the name can match.
		d := &distribution{strings.ReplaceAll(strings.ToLower(name), ".", "_"), version, string(list)}
		found.all = append(found.all, d)
		previous := ""
		for line := range strings.Lines(d.name + "\n" + d.fileList + "\n") {
			module := line[:strings.IndexAny(line, "/.,\r\n")]
			if module != previous && !slices.Contains(found.byModule[module], d) {
				found.byModule[module] = append(found.byModule[module], d)
			}
			previous = module
		}
	}
	if s.sites == nil {
		s.sites = make(map[string]site)
	}
	s.sites[dir] = found
	return found
}

// importedModule answers an Import. The Stamp of its facts is the directory in which the module was found.
func (s *Source) importedModule(name string, old Fact) Fact {
	dir, module := filepath.Split(name)
	var dirs []string
	if dir == "" && s.SearchPath != nil {
		dirs = s.SearchPath()
	}
	if len(dirs) == 0 {
		dirs = []string{old.Stamp}
	}
	for _, dir := range dirs {
		var lines []string
		for _, d := range s.site(dir).byModule[module] {
			lines = append(append(lines, d.name+" "+d.version), d.hashedFiles()...)
		}
		if len(lines) > 0 {
			slices.Sort(lines)
			sum := sha256.Sum256([]byte(strings.Join(lines, "\n")))
			return Fact{Digest: DigestOf(sum[:]), Stamp: dir}
		}
	}
	return Fact{}
}

// hashedFiles returns the lines of RECORD that are the same for every installer and every location. The installer itself writes
// the bytecode, which has no hash, the scripts outside the site, and a part of the metadata.
func (d *distribution) hashedFiles() (lines []string) {
	for line := range strings.Lines(d.fileList) {
		if top, _, _ := strings.Cut(line, "/"); strings.Contains(line, "=") && top != ".." && !strings.HasSuffix(top, ".dist-info") {
			lines = append(lines, strings.TrimSpace(line))
		}
	}
	return lines
}

// packageVersion answers a Package. pip's --target leaves the records of old versions, so there may be several.
func (s *Source) packageVersion(name string) Fact {
	var versions []string
	for _, d := range s.site(filepath.Dir(name)).all {
		if d.name == filepath.Base(name) {
			versions = append(versions, d.version)
		}
	}
	return Fact{Digest: strings.Join(versions, " ")}
}
