package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/validate"

	"github.com/cleave-cri/cleave/lab/need"
)

func sh(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// The test's own program stands in for cleave: any Go program has a list of its modules.
func TestFilesOfARelease(t *testing.T) {
	need.Long(t)
	t.Chdir("../..")
	own, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	r := release{version: "1.2.3+4.gabc", programs: t.TempDir(), out: t.TempDir()}
	sh(t, r.programs, "mkdir linux_amd64 linux_arm64; ln -s "+own+" linux_amd64/cleave; ln -s "+own+" linux_arm64/cleave")
	sh(t, r.programs, "mkdir windows_amd64; ln -s "+own+" windows_amd64/kubectl-cleave.exe")
	if err := r.make(); err != nil {
		t.Fatal(err)
	}
	said := sh(t, r.out, `sha256sum --check SHA256SUMS; tar tvf cleave_*_linux_arm64.tar.gz; tar xOf cleave-*.tgz cleave/Chart.yaml; cat *amd64.cdx.json
		mkdir image; tar xf cleave_*_image.tar -C image; cat image/index.json
		tar tf kubectl-cleave_*.tar.gz; grep -A1 "sha256: .$(sha256sum kubectl-cleave_*.tar.gz | cut -c-64)" cleave.krew.yaml`)
	for _, want := range []string{"cleave_linux_arm64\nkubectl-cleave.exe", "bin: kubectl-cleave.exe", "-rwxr-xr-x 0/0", "\nversion: 1.2.3+4.gabc\nappVersion: 1.2.3+4.gabc", "pkg:golang/stdlib@1.", `"1.2.3_4.gabc"`} {
		if !strings.Contains(said, want) {
			t.Errorf("%q is missing in\n%s", want, said)
		}
	}
	archive, err := layout.ImageIndexFromPath(filepath.Join(r.out, "image"))
	if err != nil {
		t.Fatal(err)
	}
	if err := validate.Index(archive); err != nil {
		t.Error(err)
	}
	if index := sh(t, r.out, "grep -l '\"manifests\"' image/blobs/*/* | xargs ls -S | tail -n 1 | xargs cat"); strings.Count(index, `"os":"linux"`) != 2 {
		t.Errorf("the index has not two platforms: %s", index)
	}
}

func TestSameBytesTwice(t *testing.T) {
	if os.Getenv("CLEAVE_RELEASE") == "" {
		t.Skip("builds for six platforms: `make test-release` runs it")
	}
	checkout, dir := strings.TrimSpace(sh(t, ".", "git rev-parse --show-toplevel")), t.TempDir()
	sh(t, dir, "openssl genpkey -algorithm ed25519 -out key.pem; openssl pkey -in key.pem -pubout -out public.pem")
	var sums []string
	for _, clone := range []struct{ name, umask string }{{"one", "022"}, {"another", "077"}} {
		sh(t, dir, "umask "+clone.umask+"; git clone -q "+checkout+" "+clone.name+"; make -C "+clone.name+" release KEY="+dir+"/key.pem")
		sums = append(sums, sh(t, filepath.Join(dir, clone.name, "dist/release"), `sha256sum --quiet --check SHA256SUMS
			openssl pkeyutl -verify -rawin -pubin -inkey ../../../public.pem -in SHA256SUMS -sigfile SHA256SUMS.sig; sha256sum *`))
	}
	t.Log(sums[0])
	if diff := cmp.Diff(sums[0], sums[1]); diff != "" {
		t.Errorf("the two releases differ:\n%s", diff)
	}
}
