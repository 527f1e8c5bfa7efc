// Package simpage renders a run of the simulator as a self-contained HTML page, for "weir sim --html". The page embeds
// its data, its scripts, and the style sheet and libraries of the nodes' status page, so it needs no network.
package simpage

import (
	"crypto/sha256"
	"embed"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"html"
	"io"
	"io/fs"
	"path"
	"regexp"

	"weir/internal/page"
	"weir/sim"
)

//go:embed static
var staticFiles embed.FS

// A Run is a simulated run, together with the context that the page shows about it.
type Run struct {
	Scenario string   `json:"scenario"`
	About    string   `json:"about"`   // the scenario's description
	Command  string   `json:"command"` // the command line that reproduces the run
	Notes    []string `json:"notes"`   // sentences that say which roles ran their real code, and which were only simulated

	Placement string      `json:"-"` // which node serves which roles, as sim.Scenario.Placement returns it
	Result    *sim.Result `json:"-"`
}

// pageTemplate is a format string. Its arguments are the hash of the import map, the title, the style sheet, the import
// map, the run as JSON, and the licenses. The import map tells the browser where to find each JavaScript module. It is
// an inline script, which the Content-Security-Policy allows only by its hash.
const pageTemplate = `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; script-src data: 'sha256-%s'; style-src 'unsafe-inline'">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>weir sim: %s</title>
<style>%s</style>
<script type="importmap">%s</script>
<script type="application/json" id="run">%s</script>
<script type="module" src="data:text/javascript,import'report.js'"></script>
<template id="licenses">%s</template>
</head>
<body><noscript>This page needs JavaScript.</noscript></body>
</html>
`

// Write writes the page for run to w. Text in the run cannot break out of its script element, because json.Marshal
// escapes every "<".
func Write(w io.Writer, run Run) error {
	data, err := json.Marshal(newPageData(run))
	if err != nil {
		return fmt.Errorf("encode the run: %w", err)
	}
	imports := buildImportMap()
	hash := sha256.Sum256(imports)
	// page.Files holds the files of the nodes' status page.
	style := mustReadStatic(page.Files(), "style.css") + mustReadStatic(staticFiles, "report.css")
	_, err = fmt.Fprintf(w, pageTemplate, base64.StdEncoding.EncodeToString(hash[:]), html.EscapeString(run.Scenario), style, imports, data,
		html.EscapeString(mustReadStatic(page.Files(), "lib/LICENSES.txt")))
	return err
}

// buildImportMap returns a JavaScript import map that embeds each module as a data URL. A browser cannot resolve a
// relative import from such a URL, so an import of "./lib/hooks.js" is rewritten to "hooks.js", its key in the map.
func buildImportMap() []byte {
	relative := regexp.MustCompile(`from ?"\./(lib/)?`)
	urls := make(map[string]string)
	add := func(fsys fs.FS, names ...string) {
		for _, name := range names {
			code := relative.ReplaceAllString(mustReadStatic(fsys, name), `from "`)
			urls[path.Base(name)] = "data:text/javascript;base64," + base64.StdEncoding.EncodeToString([]byte(code))
		}
	}
	add(page.Files(), "html.js", "lib/preact.js", "lib/hooks.js", "lib/htm.js", "lib/core.js", "lib/signals.js")
	add(staticFiles, "report.js", "axis.js", "rows.js")
	text, _ := json.Marshal(map[string]map[string]string{"imports": urls}) // Strings always encode.
	return text
}

// mustReadStatic returns the contents of an embedded file in the directory "static".
func mustReadStatic(fsys fs.FS, name string) string {
	text, err := fs.ReadFile(fsys, "static/"+name)
	if err != nil {
		panic(err) // Our bug: the file is not embedded.
	}
	return string(text)
}
