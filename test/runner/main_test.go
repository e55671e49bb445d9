package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestArguments(t *testing.T) {
	standalone, shared,
		flags := splitArgs([]string{"./infra", "./clients", "-run", "Producer", "./verify/fault"})
	assert.Equal(t, []string{"./infra"}, standalone)
	assert.Equal(t, []string{"./clients", "./verify/fault"}, shared)
	assert.Equal(t, []string{"-run", "Producer"}, flags)
}

func TestFlagsWithoutPackagesRunTheDefaultPackages(t *testing.T) {
	standalone, shared, flags := splitArgs([]string{"-v"})
	assert.ElementsMatch(t, defaultPackages, append(standalone, shared...))
	assert.Contains(t, standalone, "./infra/deploy")
	assert.Contains(t, shared, "./clients")
	assert.Equal(t, []string{"-short", "-skip", longOnlyTests, "-v"}, flags)
}

func TestLongPackagesAreTestedInFull(t *testing.T) {
	standalone, shared, flags := splitArgs([]string{"--long", "-v"})
	assert.ElementsMatch(t, longPackages, append(standalone, shared...))
	assert.Equal(t, []string{"-timeout", longTimeout, "-v"}, flags)
}

// The Makefile must list every image that images/build can build. On a new machine, only the listed images
// are built before the tests run.
func TestTheLongTestsHaveEveryImage(t *testing.T) {
	makefile, err := os.ReadFile("../../Makefile")
	require.NoError(t, err)
	script, err := os.ReadFile("../../images/build")
	require.NoError(t, err)
	// Each image is a branch of a shell case statement, such as "rabbitmq:4.3) official=...". The lower bound
	// below only checks that the pattern still finds the branches.
	images := regexp.MustCompile(`(?m)^    (\S+:\S+)\) +official=`).FindAllStringSubmatch(string(script), -1)
	assert.Greater(t, len(images), 7)
	imageLines := regexp.MustCompile(`(?m)^[A-Z]+_IMAGES :=.*`).FindAllString(string(makefile), -1)
	makefileImages := strings.Fields(strings.Join(imageLines, " "))
	for _, image := range images {
		for name := range strings.SplitSeq(image[1], "|") {
			assert.Contains(t, makefileImages, name)
		}
	}
}

// Every test that the default run skips must exist, and must run with --long.
func TestLongTestsAreRun(t *testing.T) {
	skippedTestPattern := regexp.MustCompile(`(?m)^func (` + strings.Trim(longOnlyTests, "^$") + `)\(`)
	var existing []string
	for _, dir := range defaultPackages {
		files, err := filepath.Glob(filepath.Join("../..", dir, "*_test.go"))
		require.NoError(t, err)
		for _, file := range files {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			for _, match := range skippedTestPattern.FindAllStringSubmatch(string(text), -1) {
				existing = append(existing, match[1])
				assert.Contains(t, longPackages, dir, match[1])
			}
		}
	}
	// longOnlyTests is a list of names separated by "|", and each name must have been found.
	assert.Len(t, existing, 1+strings.Count(longOnlyTests, "|"), "%v", existing)
}

// Every package with cluster tests must be listed, or its tests would never run.
func TestEveryPackageWithClusterTestsIsRun(t *testing.T) {
	const root = "../.."
	clusterTestFiles := 0
	require.NoError(t, filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && strings.HasPrefix(entry.Name(), ".") && path != root {
			return fs.SkipDir
		}
		if !strings.HasSuffix(path, "_test.go") {
			return nil
		}

		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		text := string(content)
		if !strings.HasPrefix(text, "//go:build cluster\n") || !strings.Contains(text, "\nfunc Test") {
			return nil
		}
		clusterTestFiles++

		dir, err := filepath.Rel(root, filepath.Dir(path))
		if err != nil {
			return err
		}
		pkg := "./" + dir
		if !slices.Contains(defaultPackages, pkg) && !slices.Contains(longPackages, pkg) {
			t.Errorf("the tests of %s never run: add the package to defaultPackages or longPackages", pkg)
		}
		return nil
	}))
	// The lower bound only checks that the walk has found the test files.
	assert.Greater(t, clusterTestFiles, 20)
}
