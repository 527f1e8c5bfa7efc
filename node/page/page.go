// Package page, which programs that use weir do not need, serves a page for people, which shows a cluster and acts on it by the routes of
// node/api.
//
// The page is plain files: nothing is built. static/lib has the libraries that it uses, as lib.sh fetches them.
package page

import (
	"embed"
	"encoding/json"
	"io/fs"
	"net/http"

	"weir/topology"
)

//go:embed index.html static
var files embed.FS

// Files returns the page's files, for pages that share its style and libraries. Their names and contents may change.
func Files() fs.FS { return files }

// policy lets the page load and ask only what its own node serves. It lets no other page show it in a frame.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// wide and narrow leave room for the figures in the boxes and on the lines.
var (
	wide   = topology.Measures{Row: 56, Box: 60, Port: 22, Char: 7.9, Padding: 12, Least: 132, Gutter: 130, Margin: 4}
	narrow = topology.Measures{Down: true, Box: 60, Port: 22, Char: 7.9, Padding: 12, Least: 132, Gutter: 76, Margin: 4}
)

// Handler serves the page at /, its files below /page/, and at /page/graph/PIPELINE the picture of a graph, for a narrow screen
// with ?narrow. graph returns the graph of a pipeline, and may be called concurrently; false: there is none.
func Handler(graph func(pipeline string) (topology.Graph, bool)) http.Handler {
	static, err := fs.Sub(files, "static")
	if err != nil {
		panic(err) // the name is that of the embedded folder
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) { http.ServeFileFS(w, r, files, "index.html") })
	mux.Handle("GET /page/", http.StripPrefix("/page", http.FileServerFS(static)))
	mux.HandleFunc("GET /page/graph/{pipeline}", func(w http.ResponseWriter, r *http.Request) {
		g, ok := graph(r.PathValue("pipeline"))
		if !ok {
			http.NotFound(w, r)
			return
		}
		m := wide
		if r.URL.Query().Has("narrow") {
			m = narrow
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(g.Picture(m)) // the client has gone: there is nobody to tell
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Security-Policy", policy)
		w.Header().Set("Cache-Control", "no-cache") // the node may be of another version after its restart
		mux.ServeHTTP(w, r)
	})
}
