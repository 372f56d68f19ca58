package released

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"go/constant"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// module is the path of this module, which lists leave out.
const module = "github.com/cleave-cri/cleave/"

// importable are the packages that other modules may import.
var importable = []string{
	"engine", "engine/control", "engine/garbage", "engine/record", "engine/sim",
	"agent/page", "config/strict", "doctor", "explain", "fsstats/index", "fsstats/remains", "kube/allocatable", "proxy/proxytest", "simulate",
	"systemd/install",
}

// moved has the former path of each package whose types the released API names. A package at that path forwards to it.
var moved = map[string]string{"internal/lib/termtext": "agent/page", "internal/view/webpage": "agent/view/report"}

// listedPath is a package's path as the lists have it.
func listedPath(p *types.Package) string {
	path := strings.TrimPrefix(p.Path(), module)
	return cmp.Or(moved[path], path)
}

// TestReleasedGoAPI: programs that import the packages for others go on compiling.
func TestReleasedGoAPI(t *testing.T) {
	t.Parallel()
	packages := load(t, importable)
	var api []string
	for _, path := range importable {
		api = append(api, exported(packages[path])...)
	}
	Check(t, "go", "keep the old identifier as a deprecated one that calls the new one, and a package that moved as one that forwards", api)
}

// load type-checks packages by what the compiler wrote about them.
func load(t *testing.T, paths []string) map[string]*types.Package {
	t.Helper()
	args := []string{"list", "-export", "-deps", "-json=ImportPath,Export"}
	for _, path := range paths {
		args = append(args, module+path)
	}
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Env = append(cmd.Environ(), "CGO_ENABLED=0") // as the program is built, so that they are compiled already
	out, err := cmd.Output()
	if err != nil {
		var exit *exec.ExitError
		if errors.As(err, &exit) {
			t.Fatalf("list the packages that others may import: %v\n%s", err, exit.Stderr)
		}
		t.Fatal(err)
	}
	files := map[string]string{}
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p struct{ ImportPath, Export string }
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		files[p.ImportPath] = p.Export
	}
	from := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
	packages := map[string]*types.Package{}
	for _, path := range paths {
		p, err := from.Import(module + path)
		if err != nil {
			t.Fatal(err)
		}
		packages[path] = p
	}
	return packages
}

// exported lists what a package exports, a line for each thing that a program can name.
func exported(p *types.Package) []string {
	l := lister{pkg: p}
	for _, name := range p.Scope().Names() {
		if object := p.Scope().Lookup(name); object.Exported() {
			l.object(object)
		}
	}
	slices.Sort(l.lines)
	return slices.Compact(l.lines)
}

type lister struct {
	pkg   *types.Package
	lines []string
}

func (l *lister) add(format string, args ...any) {
	l.lines = append(l.lines, listedPath(l.pkg)+": "+fmt.Sprintf(format, args...))
}

// text is a type, with the names of this module's packages as the lists have them.
func (l *lister) text(t types.Type) string {
	return types.TypeString(t, func(p *types.Package) string {
		if path := listedPath(p); path != listedPath(l.pkg) {
			return path
		}
		return ""
	})
}

func (l *lister) object(object types.Object) {
	switch o := object.(type) {
	case *types.Const:
		value := ""
		if o.Val().Kind() == constant.String { // a word that programs compare with; numbers are limits, which may change
			value = " = " + o.Val().ExactString()
		}
		kind := " " + l.text(o.Type())
		if basic, ok := o.Type().(*types.Basic); ok && basic.Info()&types.IsUntyped != 0 {
			kind = ""
		}
		l.add("const %s%s%s", o.Name(), kind, value)
	case *types.Var:
		l.add("var %s %s", o.Name(), l.text(o.Type()))
	case *types.Func:
		l.add("func %s%s", o.Name(), l.signature(o))
	case *types.TypeName:
		l.typeName(o)
	}
}

// unnamed is a type without the names of parameters, which may change.
func unnamed(t types.Type) types.Type {
	s, ok := t.(*types.Signature)
	if !ok {
		return t
	}
	each := func(tuple *types.Tuple) *types.Tuple {
		var vars []*types.Var
		for v := range tuple.Variables() {
			vars = append(vars, types.NewParam(token.NoPos, nil, "", unnamed(v.Type())))
		}
		return types.NewTuple(vars...)
	}
	return types.NewSignatureType(nil, nil, nil, each(s.Params()), each(s.Results()), s.Variadic())
}

// signature is a function's.
func (l *lister) signature(f *types.Func) string {
	s, ok := f.Type().(*types.Signature)
	if !ok {
		return ""
	}
	var parameters []string
	for p := range s.TypeParams().TypeParams() {
		parameters = append(parameters, p.Obj().Name()+" "+l.text(p.Constraint()))
	}
	text := strings.TrimPrefix(l.text(unnamed(s)), "func")
	if len(parameters) > 0 {
		text = "[" + strings.Join(parameters, ", ") + "]" + text
	}
	return text
}

func (l *lister) typeName(o *types.TypeName) {
	if target := l.text(types.Unalias(o.Type())); o.IsAlias() && target != o.Name() { // a forwarded type is listed in full
		l.add("type %s = %s", o.Name(), target)
		return
	}
	named, ok := types.Unalias(o.Type()).(*types.Named)
	if !ok {
		return
	}
	switch under := named.Underlying().(type) {
	case *types.Struct:
		l.add("type %s struct", o.Name())
		l.fields(o.Name(), under)
	default: // an interface stands in one line: with one method more, others no longer implement it
		l.add("type %s %s", o.Name(), l.text(unnamed(under)))
	}
	for m := range named.Methods() {
		if m.Exported() {
			l.add("method (%s) %s%s", receiver(m), m.Name(), l.signature(m))
		}
	}
}

// fields lists those that a program can name, also through an embedded struct that it can't.
func (l *lister) fields(of string, s *types.Struct) {
	for f := range s.Fields() {
		embedded, isStruct := f.Type().Underlying().(*types.Struct)
		switch {
		case f.Exported():
			l.add("field %s.%s %s", of, f.Name(), l.text(unnamed(f.Type())))
		case f.Embedded() && isStruct:
			l.fields(of, embedded)
		}
	}
}

func receiver(m *types.Func) string {
	s, ok := m.Type().(*types.Signature)
	if !ok {
		return ""
	}
	t, star := s.Recv().Type(), ""
	if pointer, ok := t.(*types.Pointer); ok {
		t, star = pointer.Elem(), "*"
	}
	if named, ok := t.(*types.Named); ok {
		return star + named.Obj().Name()
	}
	return ""
}
