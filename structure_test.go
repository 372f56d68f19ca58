package cleave

import (
	"archive/zip"
	"bytes"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const modulePrefix = "github.com/cleave-cri/cleave/"

// TestStructure keeps the types below agent small, and the sums of usage in the ledger. It prints
// the figures, also those of the commit in CLEAVE_BEFORE.
func TestStructure(t *testing.T) {
	t.Parallel()
	if commit := os.Getenv("CLEAVE_BEFORE"); commit != "" {
		archive, err := exec.CommandContext(t.Context(), "git", "archive", "--format=zip", commit).Output()
		if err != nil {
			t.Fatalf("read commit %s: %v", commit, err)
		}
		files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
		if err != nil {
			t.Fatal(err)
		}
		readSource(t, files).report(t, "before")
	}
	fields, sums := readSource(t, os.DirFS(".")).report(t, "now")
	if fields > 15 {
		t.Errorf("a type below agent has %d fields: split it", fields)
	}
	if want := []string{"agent/node/ledger.go"}; !slices.Equal(sums, want) {
		t.Errorf("usage is summed in %q, want only %q: choose entries, and group them", sums, want)
	}
}

// source is the Go code of a tree. Only the module's own types are resolved, so nothing is built.
type source struct {
	tree             fs.FS
	fset             *token.FileSet
	files            map[string][]*ast.File // by folder, without tests
	packages         map[string]*types.Package
	info             types.Info
	lines, testLines int
}

func readSource(t *testing.T, tree fs.FS) *source {
	t.Helper()
	s := &source{tree: tree, fset: token.NewFileSet(), files: map[string][]*ast.File{}, packages: map[string]*types.Package{}}
	s.info.Uses = map[*ast.Ident]types.Object{}
	err := fs.WalkDir(tree, ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, ".go") || strings.HasPrefix(name, "dist/") {
			return err
		}
		text, err := fs.ReadFile(tree, name)
		lines := bytes.Count(text, []byte("\n"))
		if s.lines += lines; err != nil || strings.HasSuffix(name, "_test.go") {
			s.testLines += lines
			return err
		}
		file, err := parser.ParseFile(s.fset, name, text, parser.SkipObjectResolution)
		s.files[path.Dir(name)] = append(s.files[path.Dir(name)], file)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// Import implements [types.Importer]. Packages of other modules are empty.
func (s *source) Import(name string) (*types.Package, error) {
	if s.packages[name] == nil {
		dir, ours := strings.CutPrefix(name, modulePrefix)
		if !ours {
			return nil, fs.ErrNotExist
		}
		s.packages[name], _ = (&types.Config{Importer: s, Error: func(error) {}}).Check(dir, s.fset, s.files[dir], &s.info) //nolint:errcheck // other modules are missing
	}
	return s.packages[name], nil
}

// report prints the figures. It returns the fields of the largest type, and the files that sum usage.
func (s *source) report(t *testing.T, when string) (fields int, sums []string) {
	t.Helper()
	figure := func(name string, value int, unit string) {
		fmt.Printf("BENCH structure.%s.%s %d %s\n", when, name, value, unit)
	}
	var largest types.Object
	for _, dir := range slices.Sorted(maps.Keys(s.files)) {
		if !strings.HasPrefix(dir+"/", "agent/") {
			continue
		}
		p, _ := s.Import(modulePrefix + dir) //nolint:errcheck // it is ours
		for _, name := range p.Scope().Names() {
			// Types with tags are file formats and released answers.
			o, isType := p.Scope().Lookup(name).(*types.TypeName)
			if st, ok := p.Scope().Lookup(name).Type().Underlying().(*types.Struct); ok && isType && st.NumFields() > fields && !strings.Contains(st.String(), "json:") {
				largest, fields = o, st.NumFields()
			}
		}
		for _, file := range s.files[dir] {
			// largest.go adds up the folders that a search has found, and not what an owner holds.
			if name := s.fset.File(file.Pos()).Name(); name != "agent/largest.go" && s.sumsUsage(file) {
				sums = append(sums, name)
			}
		}
	}
	imports := func(dir string) int {
		return len(slices.DeleteFunc(slices.Clone(s.packages[modulePrefix+dir].Imports()), func(p *types.Package) bool { return s.files[p.Path()] == nil }))
	}
	fmt.Printf("largest: %s.%s; sums: %s\n", largest.Pkg().Path(), largest.Name(), strings.Join(sums, ", "))
	figure("largest_type", fields, "fields")
	figure("largest_type_imports", imports(largest.Pkg().Path()), "packages")
	figure("evict_imports", imports("agent/evict"), "packages")
	figure("sums_of_usage", len(sums), "files")
	figure("lines", s.lines, "lines")
	figure("lines_without_tests", s.lines-s.testLines, "lines")
	for way, packages := range s.ways(t) {
		figure("way_of_"+way, packages, "packages")
	}
	return fields, sums
}

// sumsUsage says whether a file adds up measured bytes: those of a usage, of the index's figures, or
// of the node state's totals.
func (s *source) sumsUsage(file *ast.File) (sums bool) {
	uses := func(n ast.Node, pattern *regexp.Regexp) {
		for n := range ast.Preorder(n) {
			if id, ok := n.(*ast.Ident); ok && s.info.Uses[id] != nil && s.info.Uses[id].Pkg() != nil {
				sums = sums || pattern.MatchString(s.info.Uses[id].Pkg().Path()+"."+id.Name)
			}
		}
	}
	for n := range ast.Preorder(file) {
		if assign, ok := n.(*ast.AssignStmt); ok && assign.Tok == token.ADD_ASSIGN {
			uses(assign, measuredBytes)
		}
	}
	uses(file, usageAdders)
	return sums
}

var (
	measuredBytes = regexp.MustCompile(`^(usage|fsstats/index|agent/(node|observe))\.Bytes$`)
	usageAdders   = regexp.MustCompile(`^usage\.(Add|Plus|Sum)$`)
	wayRow        = regexp.MustCompile(`(?m)^\| an? ([a-z ]+) \|(.*)`)
	wayStep       = regexp.MustCompile("`([a-z/]+)\\.(\\w+)`")
)

// ways counts the packages in each way through the code that docs/architecture.md traces.
func (s *source) ways(t *testing.T) map[string]int {
	t.Helper()
	text, err := fs.ReadFile(s.tree, "docs/architecture.md")
	if err != nil {
		t.Fatal(err)
	}
	counts := map[string]int{}
	for _, row := range wayRow.FindAllStringSubmatch(string(text), -1) {
		packages := map[string]bool{}
		for _, step := range wayStep.FindAllStringSubmatch(row[2], -1) {
			if p, err := s.Import(modulePrefix + step[1]); err != nil || p.Scope().Lookup(step[2]) == nil {
				t.Errorf("docs/architecture.md names %s, which does not exist", step[0])
			}
			packages[step[1]] = true
		}
		counts[strings.ReplaceAll(row[1], " ", "_")] = len(packages)
	}
	return counts
}
