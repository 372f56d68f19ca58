package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/kubectl"

	"github.com/cleave-cri/cleave/internal/lib/version"
)

// file is an entry of an archive.
type file struct {
	content []byte
	program bool
}

// tar packs files in the order of their names, all root's and of the release's time.
func (r release) tar(files map[string]file) ([]byte, error) {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		h := &tar.Header{Name: name, Mode: 0o644, Size: int64(len(files[name].content)), ModTime: r.time}
		if files[name].program {
			h.Mode = 0o755
		}
		if err := w.WriteHeader(h); err != nil {
			return nil, err
		}
		if _, err := w.Write(files[name].content); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return out.Bytes(), err
}

func (r release) writeArchive(to string, files map[string]file) error {
	plain, err := r.tar(files)
	if err != nil {
		return err
	}
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, err = w.Write(plain)
	if err := errors.Join(err, w.Close()); err != nil {
		return err
	}
	return os.WriteFile(to, out.Bytes(), 0o644)
}

// withLicence is a program under a name, and the licence.
func withLicence(name, program string) (map[string]file, error) {
	content, err := os.ReadFile(program)
	if err != nil {
		return nil, err
	}
	licence, err := os.ReadFile("LICENSE")
	return map[string]file{name: {content, true}, "LICENSE": {content: licence}}, err
}

// programArchive needs no units: `cleave install` writes them. forNodes are the programs that the plugin sends to
// nodes, by architecture.
func (r release) programArchive(to, program string, forNodes map[string]string) error {
	files, err := withLicence(filepath.Base(program), program)
	if err != nil {
		return err
	}
	for architecture, sent := range forNodes {
		content, err := os.ReadFile(sent)
		if err != nil {
			return err
		}
		files[kubectl.ProgramName(architecture)] = file{content, true}
	}
	return r.writeArchive(to, files)
}

// readTree reads the files below a folder, by their paths below prefix.
func readTree(dir, prefix string) (map[string]file, error) {
	files := map[string]file{}
	return files, fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		content, err := os.ReadFile(filepath.Join(dir, name))
		files[path.Join(prefix, name)] = file{content: content}
		return err
	})
}

// chart packs the Helm chart with the release's version, as `helm package` does with the time of
// the day.
func (r release) chart() error {
	files, err := readTree("deploy", "cleave")
	if err != nil {
		return err
	}
	const about = "cleave/Chart.yaml"
	files[about] = file{content: []byte(strings.ReplaceAll(string(files[about].content), "ersion: "+version.Release, "ersion: "+r.version))}
	return r.writeArchive(filepath.Join(r.out, "cleave-"+r.version+".tgz"), files)
}
