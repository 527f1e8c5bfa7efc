package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/failure/exitcode"
	"weir/internal/plan"
	"weir/node/api"
	"weir/topology"
)

// newGraphCommand returns "weir graph", which renders the roles and edges of a pipeline file or of a running cluster.
func newGraphCommand() *cobra.Command {
	var pipeline string
	cmd := &cobra.Command{
		Use:   "graph [FILE]",
		Short: "Draw the graph of a pipeline file, or of a running cluster",
		Long: `graph draws the graph of a pipeline file, or of the running cluster if no file is named.

  ascii    for a terminal: a line that ends in ^ or v joins the line it meets; lines that cross are not
           joined; what cannot be drawn is written as in the file
  dot      for Graphviz
  mermaid  for pages that render Mermaid
  svg      a picture, for light and dark pages
  json     roles and edges`,
		Example:           "  weir graph enrich.yaml\n  weir graph enrich.yaml --format svg > enrich.svg",
		ValidArgsFunction: completeFile,
		Args:              argsBetween(0, 1, "one pipeline file, not %d"),
	}
	client := newNodeClient(cmd, "") // adds the flag --addr; "" omits the flag --json
	format := addFormatFlag(cmd, "format", "`FORMAT` of the drawing: "+strings.Join(graphFormats, ", "), graphFormats...)
	cmd.Flags().StringVar(&pipeline, "pipeline", "", "draw only the pipeline `NAME` of the cluster")
	cmd.RunE = wrapRunE(func(cmd *cobra.Command, args []string) error {
		if len(args) == 1 {
			// Nothing will run, so the file's variables need no values.
			f, err := loadForInspection(args[0], cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			// Draw the graph as the user wrote it, without the roles that planning adds. The run mode does not matter for that.
			graph, keyedEdges := plan.New(f, plan.RunMode{}).DeclaredGraph()
			edgeKeys := make(topology.Keys)
			for _, k := range keyedEdges {
				edgeKeys[k.Edge.String()] = k.Key.String()
			}
			return renderGraph(cmd.OutOrStdout(), *format, f.Pipeline.Name, graph, edgeKeys)
		}
		status, err := fetchStatus(cmd.Context(), client.addr)
		if err != nil {
			return err
		}
		return renderClusterGraphs(cmd.OutOrStdout(), *format, pipeline, status)
	})
	return cmd
}

var graphFormats = []string{"ascii", "dot", "mermaid", "svg", "json"}

// renderClusterGraphs renders the graph of the selected pipeline, or those of all pipelines if selected is empty. The
// ascii format can show several graphs, and the other formats exactly one.
func renderClusterGraphs(w io.Writer, format, selected string, status api.Status) error {
	names := pipelineNames(status)
	// Keep only the selected pipeline, if there is one.
	status.Pipelines = slices.DeleteFunc(status.Pipelines, func(p api.Pipeline) bool { return p.Name != cmp.Or(selected, p.Name) })
	switch {
	case len(names) == 0:
		return errors.New("the cluster has no pipeline yet: weir apply FILE creates one")
	case len(status.Pipelines) == 0:
		return exitcode.Errorf(exitcode.Usage, "the cluster has no pipeline %s: it has %s", selected, strings.Join(names, ", "))
	case len(status.Pipelines) > 1 && format != "ascii":
		return exitcode.Errorf(exitcode.Usage, "the cluster has several pipelines: choose one with --pipeline: %s", strings.Join(names, ", "))
	}
	for i, p := range status.Pipelines {
		g, err := topology.Parse(p.Graph)
		if err != nil {
			return fmt.Errorf("graph of pipeline %s: %w", p.Name, err)
		}
		if len(status.Pipelines) > 1 {
			title := p.Name + "\n\n"
			if i > 0 {
				title = "\n" + title
			}
			if _, err := io.WriteString(w, title); err != nil {
				return err
			}
		}
		edgeKeys := make(topology.Keys)
		for _, e := range status.Edges {
			if e.Pipeline == p.Name && e.Key != "" {
				edgeKeys[e.From+" -> "+e.To] = e.Key
			}
		}
		if err := renderGraph(w, format, p.Name, g, edgeKeys); err != nil {
			return err
		}
	}
	return nil
}

// renderGraph writes g to w in one of graphFormats. edgeKeys maps each keyed edge, as in "a -> b", to its routing key.
func renderGraph(w io.Writer, format, name string, g topology.Graph, edgeKeys topology.Keys) error {
	var text string
	switch format {
	case "ascii":
		text = g.ASCII()
		for _, edge := range slices.Sorted(maps.Keys(edgeKeys)) {
			text += fmt.Sprintf("%s: by %s\n", edge, edgeKeys[edge])
		}
	case "dot":
		text = g.Dot(edgeKeys)
	case "mermaid":
		text = g.Mermaid(edgeKeys)
	case "svg":
		text = g.SVG(name)
	case "json":
		return writeJSON(w, struct {
			Pipeline string          `json:"pipeline"`
			Roles    []string        `json:"roles"`
			Edges    []topology.Edge `json:"edges"`
			Keys     topology.Keys   `json:"keys,omitempty"`
		}{name, g.Roles(), g.Edges, edgeKeys}, true) // true: indent the JSON
	}
	_, err := io.WriteString(w, text)
	return err
}
