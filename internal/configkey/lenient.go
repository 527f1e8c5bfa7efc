package configkey

// Release 0.1.0 read files with goccy/go-yaml, which takes some texts that are not YAML. Such a file still has to work, so Parse
// tries that parser on a file that it would refuse otherwise, and where the two differ in white space. Pure.

import (
	"errors"
	"strings"

	"github.com/goccy/go-yaml/ast"
	"github.com/goccy/go-yaml/parser"
	"github.com/goccy/go-yaml/token"
	"go.yaml.in/yaml/v4"
)

// colonsMax is the most colons that the lenient parser is given, as each may end a key. It takes time with the square of the keys
// (measured: 8 s for 40 000) and of the depth (5 s at 50 000).
const colonsMax = 16_000

var errNotLenient = errors.New("the lenient parser cannot read the file either")

// lenientDocument is document with the lenient parser.
func (d *Decoder) lenientDocument() (Node, error) {
	if tooDeep(d.Source) || strings.Count(d.Source, ":") > colonsMax {
		return nil, errNotLenient
	}
	file, err := parser.ParseBytes([]byte(d.Source), 0)
	if err != nil {
		return nil, errNotLenient
	}
	var docs []Node
	c := converter{anchors: make(map[string]Node)}
	for _, part := range file.Docs {
		if part.Body != nil && part.Body.Type() != ast.DirectiveType {
			docs = append(docs, c.node(part.Body))
		}
	}
	if c.failed {
		return nil, errNotLenient
	}
	return d.only(docs)
}

// sourceDiffers reports whether the lenient parser may read a text in another way. It ends no line at U+0085, U+2028 or U+2029, and
// has its own way with a space at the end of the file or behind a backslash. Its reading holds there, since another text would give
// a role another program hash than its unfinished run has.
func sourceDiffers(source string) bool {
	return strings.ContainsAny(source, "\u0085\u2028\u2029") || strings.HasSuffix(source, " ") || strings.Contains(source, "\\ \n")
}

// scalarDiffers is sourceDiffers for one scalar: that parser leaves out spaces at the end of a block, and some blank lines of a plain one.
func scalarDiffers(n Node) bool {
	return n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0 && strings.HasSuffix(n.Value, " ") || isPlain(n) && strings.Contains(n.Value, "\n\n")
}

// converter makes Nodes of the nodes of the lenient parser.
type converter struct {
	anchors map[string]Node
	failed  bool // it has met a tag or an unknown alias, which never worked
}

func (c *converter) node(from ast.Node) Node {
	t := from.GetToken()
	n := &yaml.Node{Kind: yaml.ScalarNode, Value: t.Value, Line: t.Position.Line, Column: t.Position.Column}
	switch from := from.(type) {
	case *ast.MappingNode:
		n.Kind, n.Value = yaml.MappingNode, ""
		for _, pair := range from.Values {
			n.Content = append(n.Content, c.node(pair.Key), c.node(pair.Value))
		}
		if !from.IsFlowStyle && len(n.Content) > 0 { // the mapping's own token is its first colon
			n.Line, n.Column = n.Content[0].Line, n.Content[0].Column
		}
	case *ast.SequenceNode:
		n.Kind, n.Value = yaml.SequenceNode, ""
		for _, v := range from.Values {
			n.Content = append(n.Content, c.node(v))
		}
	case *ast.LiteralNode:
		if n.Value, n.Style = from.Value.Value, yaml.FoldedStyle; t.Type == token.LiteralType {
			n.Style = yaml.LiteralStyle
		}
	case *ast.StringNode:
		if written := strings.Trim(t.Origin, " \t\n"); t.Type != token.StringType {
			n.Style = yaml.SingleQuotedStyle
		} else if strings.Contains(written, "\t") { // this parser drops tabs
			n.Value = unfold(written)
		}
	case *ast.NullNode:
		if t.Type == token.ImplicitNullType {
			n.Value = ""
		}
	case *ast.AnchorNode:
		n = c.node(from.Value)
		c.anchors[from.Name.GetToken().Value] = n
	case *ast.AliasNode:
		n.Kind, n.Value = yaml.AliasNode, from.Value.GetToken().Value
		n.Alias = c.anchors[n.Value]
		c.failed = c.failed || n.Alias == nil
	case *ast.IntegerNode, *ast.FloatNode, *ast.BoolNode, *ast.InfinityNode, *ast.NanNode, *ast.MergeKeyNode:
	default:
		c.failed = true
	}
	return n
}

// unfold returns the text of a plain scalar as it is written: a line end becomes a space, and a blank line a line end.
func unfold(written string) string {
	lines := strings.Split(written, "\n")
	text := strings.TrimRight(lines[0], " \t")
	for _, line := range lines[1:] {
		switch line = strings.Trim(line, " \t"); {
		case line == "":
			text += "\n"
		case strings.HasSuffix(text, "\n"):
			text += line
		default:
			text += " " + line
		}
	}
	return text
}

// tooDeep reports whether brackets or list dashes are nested more than nestingMax deep. Brackets in quotes count too.
func tooDeep(text string) bool {
	open := 0
	for line := range strings.SplitSeq(text, "\n") {
		if lead := line[:len(line)-len(strings.TrimLeft(line, "- "))]; strings.Count(lead, "- ") > nestingMax {
			return true
		}
		for _, c := range line {
			switch c {
			case '[', '{':
				open++
			case ']', '}':
				open = max(open-1, 0)
			}
			if open > nestingMax {
				return true
			}
		}
	}
	return false
}
