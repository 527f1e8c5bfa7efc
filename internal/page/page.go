// Package page serves weir's web UI, which displays a cluster and controls it through the routes of node/api.
//
// The page consists of plain files, with no build step. static/lib holds the libraries that it uses, as downloaded by
// lib.sh.
//
// Programs that use weir do not need this package.
package page

import (
	"embed"
	"encoding/json"
	"io/fs"
	"net/http"

	"weir/topology"
)

//go:embed index.html static
var embeddedFiles embed.FS

// Files returns the page's files, for other pages that share its style and libraries. The names and contents of the
// files may change between releases.
func Files() fs.FS { return embeddedFiles }

// contentSecurityPolicy lets the page load from and connect to only its own node, and forbids embedding it in an iframe.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

// wideScreenDimensions and narrowScreenDimensions are the sizes, in pixels, with which a pipeline's graph is drawn. Each
// role is a box, and each of its ports (named outputs) a smaller box. The sizes leave space for the statistics that the
// page shows in the boxes and on the edges. The fields are:
//
//   - Down: whether edges run from top to bottom, instead of from left to right.
//   - Box and Port: the height of a role's box and of a port's box.
//   - Row: the vertical distance between a role's box and the box of a port below it.
//   - Char and Padding: the width of a character, and the space on each side of a name.
//   - Least: the minimum width of a role's box.
//   - Gutter: the gap between consecutive roles, in the direction of the edges.
//   - Margin: the blank space around the drawing.
var (
	wideScreenDimensions   = topology.Measures{Row: 56, Box: 60, Port: 22, Char: 7.9, Padding: 12, Least: 132, Gutter: 130, Margin: 4}
	narrowScreenDimensions = topology.Measures{Down: true, Box: 60, Port: 22, Char: 7.9, Padding: 12, Least: 132, Gutter: 76, Margin: 4}
)

// Handler serves the page at /, its files under /page/, and the coordinates for drawing a pipeline's graph as JSON at
// /page/graph/PIPELINE. With ?narrow, the coordinates are for a narrow screen. graph returns the graph of a pipeline, or
// false if there is no such pipeline, and may be called concurrently.
func Handler(graph func(pipeline string) (topology.Graph, bool)) http.Handler {
	static, err := fs.Sub(embeddedFiles, "static")
	if err != nil {
		panic(err) // the directory is embedded, so this cannot happen
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, r *http.Request) { http.ServeFileFS(w, r, embeddedFiles, "index.html") })
	mux.Handle("GET /page/", http.StripPrefix("/page", http.FileServerFS(static)))
	mux.HandleFunc("GET /page/graph/{pipeline}", func(w http.ResponseWriter, r *http.Request) {
		g, ok := graph(r.PathValue("pipeline"))
		if !ok {
			http.NotFound(w, r)
			return
		}
		m := wideScreenDimensions
		if r.URL.Query().Has("narrow") {
			m = narrowScreenDimensions
		}
		w.Header().Set("Content-Type", "application/json")
		// Picture computes the positions of the boxes and lines. Encoding fails only if the client has disconnected.
		_ = json.NewEncoder(w).Encode(g.Picture(m))
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Security-Policy", contentSecurityPolicy)
		w.Header().Set("Cache-Control", "no-cache") // the node may run another version after a restart
		mux.ServeHTTP(w, r)
	})
}
