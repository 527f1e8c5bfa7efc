// Package simpage writes a simulated run as one HTML file that needs no network. It has the style and the libraries of the status page.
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

	"weir/node/page"
	"weir/sim"
)

//go:embed static
var files embed.FS

// Run is what a page shows.
type Run struct {
	Scenario string   `json:"scenario"`
	About    string   `json:"about"`
	Command  string   `json:"command"` // that runs it again
	Notes    []string `json:"notes"`   // which roles were real, and which were modelled

	Placement string      `json:"-"` // as Scenario.Placement returns it
	Result    *sim.Result `json:"-"`
}

// frame takes the hash of the import map, the title, the style, the import map, the run and the licences.
const frame = `<!doctype html>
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

// Write writes the page. The run's texts cannot end their script element, because json.Marshal escapes each < in them.
func Write(w io.Writer, run Run) error {
	data, err := json.Marshal(viewOf(run))
	if err != nil {
		return fmt.Errorf("encode the run: %w", err)
	}
	imports := importMap()
	hash := sha256.Sum256(imports)
	style := read(page.Files(), "style.css") + read(files, "report.css")
	_, err = fmt.Fprintf(w, frame, base64.StdEncoding.EncodeToString(hash[:]), html.EscapeString(run.Scenario), style, imports, data,
		html.EscapeString(read(page.Files(), "lib/LICENSES.txt")))
	return err
}

// importMap holds each module as a data URL. Such a module has no directory, so its imports become bare names.
func importMap() []byte {
	relative := regexp.MustCompile(`from ?"\./(lib/)?`)
	urls := make(map[string]string)
	add := func(from fs.FS, names ...string) {
		for _, name := range names {
			code := relative.ReplaceAllString(read(from, name), `from "`)
			urls[path.Base(name)] = "data:text/javascript;base64," + base64.StdEncoding.EncodeToString([]byte(code))
		}
	}
	add(page.Files(), "html.js", "lib/preact.js", "lib/hooks.js", "lib/htm.js", "lib/core.js", "lib/signals.js")
	add(files, "report.js", "axis.js", "rows.js")
	text, _ := json.Marshal(map[string]map[string]string{"imports": urls}) // Strings always encode.
	return text
}

func read(from fs.FS, name string) string {
	text, err := fs.ReadFile(from, "static/"+name)
	if err != nil {
		panic(err) // The file is embedded.
	}
	return string(text)
}
