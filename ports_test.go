package cleave

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestNoPortIsPickedForLater finds listeners on port 0 that are only asked for their address and
// closed. Any other socket may get that port before the server that it is meant for.
func TestNoPortIsPickedForLater(t *testing.T) {
	t.Parallel()
	files := token.NewFileSet()
	err := filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" {
			return err
		}
		source, err := os.ReadFile(path)
		if err != nil || !strings.Contains(string(source), `:0"`) {
			return err
		}
		file, err := parser.ParseFile(files, path, source, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, declaration := range file.Decls {
			for n := range ast.Preorder(declaration) {
				if l := listenerOnAnyPort(n); l != nil && !served(l, declaration) {
					t.Errorf("%s: this listener only picks a port: serve on it, or use tcpport.Reserve", files.Position(l.Pos()))
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// listenerOnAnyPort is the variable to which a statement assigns a listener on port 0, or nil.
func listenerOnAnyPort(n ast.Node) *ast.Ident {
	assignment, ok := n.(*ast.AssignStmt)
	if !ok {
		return nil
	}
	var listens, anyPort bool
	for n := range ast.Preorder(assignment.Rhs[0]) {
		switch n := n.(type) {
		case *ast.SelectorExpr:
			listens = listens || n.Sel.Name == "Listen"
		case *ast.BasicLit:
			anyPort = anyPort || strings.HasSuffix(n.Value, ":0\"")
		}
	}
	if name, ok := assignment.Lhs[0].(*ast.Ident); ok && listens && anyPort {
		return name
	}
	return nil
}

// served says whether a listener is used for more than Addr and Close.
func served(listener *ast.Ident, in ast.Node) (used bool) {
	ast.Inspect(in, func(n ast.Node) bool {
		if name, ok := n.(*ast.Ident); ok && name.Name == listener.Name && name.Pos() > listener.Pos() {
			used = true
		}
		method, ok := n.(*ast.SelectorExpr)
		return !ok || !slices.Contains([]string{"Addr", "Close"}, method.Sel.Name)
	})
	return used
}
