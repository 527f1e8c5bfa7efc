package project

// A project's .npmrc mixes settings that decide what is installed with addresses and credentials. This file extracts the first
// kind, which is shipped under the same name.

import (
	"bytes"
	"io/fs"
	"slices"
	"strings"
)

// NPMSettingsFile is the name of the settings of npm and pnpm.
const NPMSettingsFile = ".npmrc"

// shippedNPMKeys is an allowlist, so that a new kind of credential stays private.
var shippedNPMKeys = strings.Fields(`
	ignore-scripts allow-scripts strict-allow-scripts dangerously-allow-all-scripts build-from-source rebuild-bundle
	legacy-peer-deps strict-peer-deps force engine-strict prefer-dedupe before min-release-age
	install-links install-strategy legacy-bundling global-style bin-links
	omit include optional production only also dev cpu os libc workspace workspaces include-workspace-root
	allow-git allow-remote allow-file allow-directory

	node-linker shamefully-hoist hoist hoist-pattern public-hoist-pattern hoist-workspace-packages ignore-dep-scripts
	auto-install-peers strict-peer-dependencies dedupe-peer-dependents resolve-peers-from-workspace-root
	link-workspace-packages inject-workspace-packages shared-workspace-lockfile exclude-links-from-lockfile
	peers-suffix-max-length`)

// ReadNPMSettings returns what is shipped of the .npmrc in files, which may be nothing. npm skips an unreadable file too.
func ReadNPMSettings(files fs.FS) []byte {
	text, _, _ := readOptionalFile(files, NPMSettingsFile)
	return filterNPMSettings(text)
}

// filterNPMSettings returns the lines of a .npmrc that decide what is installed, without comments. It leaves its own result unchanged.
func filterNPMSettings(npmrc []byte) (settings []byte) {
	isLineEnd := func(r rune) bool { return r == '\n' || r == '\r' }
	for line := range strings.FieldsFuncSeq(string(bytes.TrimPrefix(npmrc, utf8Mark)), isLineEnd) {
		if strings.HasPrefix(line, "[") { // npm uses nothing from a section.
			break
		}
		if i := strings.IndexAny(line, ";#"); i >= 0 {
			line = line[:i]
		}
		key, value, hasValue := strings.Cut(line, "=")
		if key, value = strings.Trim(strings.TrimSpace(key), `"'`), strings.TrimSpace(value); !hasValue {
			value = "true"
		}
		if slices.Contains(shippedNPMKeys, strings.TrimSuffix(key, "[]")) && !strings.Contains(value, "://") {
			settings = append(settings, key+"="+value+"\n"...)
		}
	}
	return settings
}

// ignoresScripts reports whether the result of filterNPMSettings turns off all scripts. The last line with the key decides.
func ignoresScripts(settings []byte) (ignores bool) {
	for line := range strings.Lines(string(settings)) {
		if value, found := strings.CutPrefix(line, "ignore-scripts="); found {
			ignores = value == "true\n"
		}
	}
	return ignores
}
