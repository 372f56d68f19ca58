// Command release makes the files of a release from the programs that `make release` has built:
// archives, the container image, the Helm chart, the krew manifest, bills of materials and checksums. The same inputs
// give the same bytes.
package main

import (
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

func main() {
	var r release
	flag.StringVar(&r.version, "version", "", "the version, as Helm takes one")
	flag.StringVar(&r.programs, "programs", "", "folder with a folder SYSTEM_ARCHITECTURE of programs for each platform")
	flag.StringVar(&r.out, "out", "", "folder for the files; those that are there get a checksum too")
	seconds := flag.Int64("time", 0, "the time of all files, in seconds since 1970")
	flag.Parse()
	r.time = time.Unix(*seconds, 0).UTC()
	if err := r.make(); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

type release struct {
	version, programs, out string
	time                   time.Time
}

func (r release) make() error {
	programs, err := filepath.Glob(filepath.Join(r.programs, "*_*", "*"))
	if err != nil || len(programs) == 0 || r.version == "" || r.out == "" {
		return errors.Join(errors.New("give -version, -out, and -programs with at least one program"), err)
	}
	forNodes := map[string]string{} // by architecture
	for _, program := range programs {
		if filepath.Base(program) == "cleave" {
			forNodes[strings.TrimPrefix(filepath.Base(filepath.Dir(program)), "linux_")] = program
		}
	}
	var platforms, plugins []string
	for _, program := range programs {
		name, platform := strings.TrimSuffix(filepath.Base(program), ".exe"), filepath.Base(filepath.Dir(program))
		base := filepath.Join(r.out, name+"_"+r.version+"_"+platform)
		var sent map[string]string
		if name == plugin {
			sent, platforms, plugins = forNodes, append(platforms, platform), append(plugins, base+".tar.gz")
		}
		if err := errors.Join(r.programArchive(base+".tar.gz", program, sent), r.billOfMaterials(base+".cdx.json", name, program)); err != nil {
			return err
		}
	}
	if err := errors.Join(r.image(forNodes), r.chart(), r.krewManifest(platforms, plugins)); err != nil {
		return err
	}
	return r.checksums()
}

// checksums writes a file for `sha256sum --check`.
func (r release) checksums() error {
	const name = "SHA256SUMS"
	entries, err := os.ReadDir(r.out)
	if err != nil {
		return err
	}
	var sums strings.Builder
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), name) {
			continue
		}
		content, err := os.ReadFile(filepath.Join(r.out, e.Name()))
		if err != nil {
			return err
		}
		fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(content), e.Name())
	}
	return os.WriteFile(filepath.Join(r.out, name), []byte(sums.String()), 0o644)
}
