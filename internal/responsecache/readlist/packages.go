package readlist

// An installer records each Python distribution in a directory NAME-VERSION.dist-info of site-packages. Debian's packages may
// have NAME-VERSION.egg-info instead.

import (
	"os"
	"path/filepath"
	"strings"
)

// moduleListBySuffix names the file of a distribution in which each line starts with one of its top-level modules.
var moduleListBySuffix = map[string]string{".dist-info": "RECORD", ".egg-info": "top_level.txt"}

// parseDistribution returns "" unless a directory entry is the record of a distribution.
func parseDistribution(entry string) (name, version string) {
	suffix := filepath.Ext(entry)
	if moduleListBySuffix[suffix] == "" {
		return "", ""
	}
	name, version, _ = strings.Cut(strings.TrimSuffix(entry, suffix), "-")
	return strings.ReplaceAll(strings.ToLower(name), ".", "_"), version
}

// packageVersions returns the versions of the distributions in site, by name.
func packageVersions(site string) map[string]string {
	versions := make(map[string]string)
	entries, _ := os.ReadDir(site) // An environment that is gone has no packages.
	for _, entry := range entries {
		if name, version := parseDistribution(entry.Name()); version != "" {
			versions[name] = strings.TrimSpace(versions[name] + " " + version) // pip's --target leaves the records of old versions.
		}
	}
	return versions
}

// PackagesByModule returns, for each top-level module in the directory site, the facts for the distributions that provide it.
func (s Source) PackagesByModule(site string) map[string]Set {
	packages, versions := make(map[string]Set), packageVersions(s.Path(site))
	entries, _ := os.ReadDir(s.Path(site)) // as above
	for _, entry := range entries {
		name, version := parseDistribution(entry.Name())
		if version == "" {
			continue
		}
		list, _ := os.ReadFile(filepath.Join(s.Path(site), entry.Name(), moduleListBySuffix[filepath.Ext(entry.Name())]))
		key := KeyOf(Package, filepath.Join(site, name))
		for line := range strings.Lines(name + "\n" + string(list) + "\n") { // Without a list, only the name can match.
			module := line[:strings.IndexAny(line, "/.,\r\n")]
			if packages[module] == nil {
				packages[module] = make(Set)
			}
			packages[module][key] = Fact{Digest: versions[name]}
		}
	}
	return packages
}
