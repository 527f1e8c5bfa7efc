package project

// weir never installs the dev group of a Python project, so what only serves that group cannot change a result. This file
// hashes pyproject.toml and uv.lock without it.

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"sync"

	"github.com/pelletier/go-toml/v2"
)

// A tomlTable is a decoded table of TOML. Reading a nil one gives nothing.
type tomlTable = map[string]any

// ResultDigests returns a digest of each file that decides the environment of a recipe, by its name in the project. The dev
// group is left out, unless a setup command may install it or the key lock names the file.
func ResultDigests(files fs.FS, settings Settings, recipe Recipe) map[string]string {
	digests := recipe.LockFiles()
	maps.Copy(digests, recipe.FurtherInputs())
	if settings.Setup != "" {
		return digests
	}
	r := &recipeReader{files: files}
	groups := devOnlyGroups(r.read("pyproject.toml"))
	for name, digest := range digests {
		strip := map[string]func(tomlTable, []string){"pyproject.toml": stripManifest, "uv.lock": stripLock}[path.Base(name)]
		if strip == nil || slices.Contains(settings.Lock, name) {
			continue
		}
		key := fmt.Sprint(digest, groups)
		if last, _ := strippedDigests.Load(name); last != nil && last.(strippedDigest).key == key {
			digests[name] = last.(strippedDigest).digest
			continue
		}
		digests[name] = digestWithout(r.read(name), groups, strip)
		strippedDigests.Store(name, strippedDigest{key, digests[name]})
	}
	return digests
}

// strippedDigests maps a file's name to its latest strippedDigest. A run needs that for each role, and uv.lock may have megabytes.
var strippedDigests sync.Map

type strippedDigest struct{ key, digest string }

// digestWithout hashes what strip leaves of a TOML document. A malformed one is hashed as it is.
func digestWithout(text []byte, groups []string, strip func(tomlTable, []string)) string {
	var doc tomlTable
	if toml.Unmarshal(text, &doc) == nil {
		strip(doc, groups)
		if canonical, err := json.Marshal(doc); err == nil {
			text = canonical
		}
	}
	return fmt.Sprintf("%x", sha256.Sum256(text))
}

// devOnlyGroups returns dev, and the groups that it includes unless they are installed by default.
func devOnlyGroups(pyproject []byte) []string {
	var doc tomlTable
	_ = toml.Unmarshal(pyproject, &doc) // uv reports a malformed file.
	groups, defaults := []string{"dev"}, tableAt(doc, "tool", "uv")["default-groups"]
	defaultNames, _ := defaults.([]any)
	for i := 0; i < len(groups) && defaults != "all"; i++ {
		for _, entry := range tablesIn(tableAt(doc, "dependency-groups")[groups[i]]) {
			name, isInclude := entry["include-group"].(string)
			if isInclude && !slices.Contains(groups, name) && !slices.Contains(defaultNames, any(name)) {
				groups = append(groups, name)
			}
		}
	}
	return groups
}

// stripManifest removes groups from a pyproject.toml. If another group includes one of them, uv.lock has its packages there too.
// The same holds for the sources of packages, which `uv add --dev URL` adds to.
func stripManifest(doc tomlTable, groups []string) {
	for _, group := range groups {
		deleteAt(doc, "dependency-groups", group)
	}
	deleteAt(doc, "tool", "uv", "dev-dependencies")
	deleteAt(doc, "tool", "uv", "sources")
}

// stripLock removes groups from a uv.lock, with the packages and the extras that nothing else needs.
func stripLock(doc tomlTable, groups []string) {
	packages, members := tablesIn(doc["package"]), tableAt(doc, "manifest")["members"]
	memberNames, _ := members.([]any)
	byName := make(map[string][]tomlTable) // A package has several versions if they differ by platform.
	var roots []tomlTable
	for _, p := range packages {
		name, _ := p["name"].(string)
		byName[name] = append(byName[name], p)
		if source := tableAt(p, "source"); source["editable"] == "." || source["virtual"] == "." || slices.Contains(memberNames, any(name)) {
			roots = append(roots, tomlTable{"name": name})
			for extra := range tableAt(p, "optional-dependencies") {
				roots = append(roots, tomlTable{"name": name, "extra": []any{extra}})
			}
		}
	}
	if len(roots) == 0 && doc["manifest"] == nil { // Nothing says which packages are installed.
		return
	}
	for _, table := range append([]tomlTable{doc}, packages...) { // A dev package can split these. Each dependency has its own marker and version.
		delete(table, "resolution-markers")
	}
	for _, group := range groups {
		deleteAt(doc, "manifest", "dependency-groups", group)
		for _, p := range packages {
			deleteAt(p, "dev-dependencies", group)
			deleteAt(p, "metadata", "requires-dev", group)
		}
	}
	roots = slices.Concat(roots, tablesIn(tableAt(doc, "manifest")["requirements"]), tablesInAll(tableAt(doc, "manifest", "dependency-groups")))
	isNeeded := neededPackages(byName, roots)
	doc["package"] = slices.DeleteFunc(packages, func(p tomlTable) bool {
		name, _ := p["name"].(string)
		for extra := range tableAt(p, "optional-dependencies") {
			if !isNeeded[packageExtra{name, extra}] {
				deleteAt(p, "optional-dependencies", extra)
			}
		}
		return !isNeeded[packageExtra{name: name}]
	})
}

// A packageExtra is an extra of a package, or the package itself if extra is "".
type packageExtra struct{ name, extra string }

// neededPackages returns all that some dependencies of a uv.lock lead to.
func neededPackages(byName map[string][]tomlTable, dependencies []tomlTable) map[packageExtra]bool {
	isNeeded := make(map[packageExtra]bool)
	for ; len(dependencies) > 0; dependencies = dependencies[1:] {
		name, _ := dependencies[0]["name"].(string)
		extras, _ := dependencies[0]["extra"].([]any)
		manifestExtras, _ := dependencies[0]["extras"].([]any)
		for _, value := range slices.Concat([]any{""}, extras, manifestExtras) {
			extra, _ := value.(string)
			if isNeeded[packageExtra{name, extra}] {
				continue
			}
			isNeeded[packageExtra{name, extra}] = true
			for _, p := range byName[name] {
				dependencies = append(dependencies, tablesIn(tableAt(p, "optional-dependencies")[extra])...)
				if extra == "" {
					dependencies = append(dependencies, tablesIn(p["dependencies"])...)
					dependencies = append(dependencies, tablesInAll(tableAt(p, "dev-dependencies"))...)
				}
			}
		}
	}
	return isNeeded
}

func tableAt(table tomlTable, keys ...string) tomlTable {
	for _, key := range keys {
		table, _ = table[key].(tomlTable)
	}
	return table
}

// deleteAt removes a nested key, and the tables around it that are then empty.
func deleteAt(table tomlTable, keys ...string) {
	inner, isTable := table[keys[0]].(tomlTable)
	if len(keys) > 1 && isTable {
		deleteAt(inner, keys[1:]...)
	}
	if len(keys) == 1 || isTable && len(inner) == 0 {
		delete(table, keys[0])
	}
}

// tablesIn returns the tables in an array.
func tablesIn(array any) (tables []tomlTable) {
	items, _ := array.([]any)
	for _, item := range items {
		if table, isTable := item.(tomlTable); isTable {
			tables = append(tables, table)
		}
	}
	return tables
}

// tablesInAll returns the tables in all arrays of a table, in any order.
func tablesInAll(arrays tomlTable) (tables []tomlTable) {
	for _, array := range arrays {
		tables = append(tables, tablesIn(array)...)
	}
	return tables
}
