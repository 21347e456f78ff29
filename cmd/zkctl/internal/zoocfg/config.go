// SPDX-License-Identifier: Apache-2.0

package zoocfg

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/zk/zk/cmd/zkctl/internal/exit"
	"github.com/zk/zk/cmd/zkctl/internal/textfile"
)

// Config is a zoo.cfg. It tracks which settings the caller has taken, so that
// the caller can name all the others.
type Config struct {
	// Shadowed are the settings that a later line gives another value.
	Shadowed []Setting

	name string
	rest []Setting // not yet taken, in the order of the file
}

// Load reads a zoo.cfg.
func Load(name string) (*Config, error) {
	c := &Config{name: name}
	return c, c.add(name)
}

// add reads the settings of a file. As in Java, the last one of a key counts.
func (c *Config) add(name string) error {
	list, err := ReadSettings(name)
	last := map[string]Setting{}
	for _, s := range list {
		last[s.Key] = s
	}
	for _, s := range list {
		if s == last[s.Key] {
			c.rest = append(c.rest, s)
		} else if s.Value != last[s.Key].Value {
			c.Shadowed = append(c.Shadowed, s)
		}
	}
	return err
}

// Rest returns the settings that have not been taken.
func (c *Config) Rest() []Setting { return slices.Clone(c.rest) }

// Take returns a setting, and removes it from Rest.
func (c *Config) Take(key string) (Setting, bool) {
	i := slices.IndexFunc(c.rest, func(s Setting) bool { return s.Key == key })
	if i < 0 {
		return Setting{}, false
	}
	s := c.rest[i]
	c.rest = slices.Delete(c.rest, i, i+1)
	return s, true
}

// TakePrefix takes all settings whose keys begin with prefix.
func (c *Config) TakePrefix(prefix string) (list []Setting) {
	c.rest = slices.DeleteFunc(c.rest, func(s Setting) bool {
		if !strings.HasPrefix(s.Key, prefix) {
			return false
		}
		list = append(list, s)
		return true
	})
	return list
}

// ErrNoDataDir is wrapped by the error of TakeDirs if nothing names that directory.
var ErrNoDataDir = errors.New("no dataDir")

// TakeDirs takes dataDir, and then dataLogDir if there is one. As in ZooKeeper,
// a relative path starts at the working directory. standIn, unless it is "", takes
// the place of a missing dataDir.
func (c *Config) TakeDirs(standIn string) (dirs []Setting, err error) {
	for _, key := range [...]string{"dataDir", "dataLogDir"} {
		s, ok := c.Take(key)
		miscased := slices.IndexFunc(c.rest, func(s Setting) bool { return strings.EqualFold(s.Key, key) })
		switch {
		case !ok && dirs == nil && standIn != "":
			dirs = append(dirs, Setting{Key: key, Value: standIn})
		case !ok && dirs == nil && miscased >= 0:
			return nil, c.rest[miscased].Errorf("it is spelled %s", key)
		case !ok && dirs == nil:
			return nil, exit.Usagef("%s has %w", c.name, ErrNoDataDir)
		case !ok:
		case s.Value == "":
			return nil, s.Errorf("it is empty")
		case s.Value[0] == '"' || s.Value[0] == '\'':
			return nil, s.Errorf("values have no quotes here")
		case strings.Contains(s.Value, " #") || strings.Contains(s.Value, "\t#"):
			return nil, s.Errorf("%q does not look like a directory%s", s.Value, commentHint(s.Value))
		default:
			dirs = append(dirs, s)
		}
	}
	return dirs, nil
}

// TakeServers takes the server.N lines, from the dynamicConfigFile if there is
// one. The other settings of that file go to Rest.
func (c *Config) TakeServers() (servers []Server, err error) {
	lines := c.TakePrefix("server.")
	if dynamic, ok := c.Take("dynamicConfigFile"); ok {
		if len(lines) > 0 {
			return nil, lines[0].Errorf("it belongs in the dynamicConfigFile")
		}
		if err := c.add(dynamic.Value); err != nil {
			return nil, dynamic.Errorf("%v", err)
		}
		c.Take("version") // ZooKeeper's own count of its changes
		lines = c.TakePrefix("server.")
		if len(lines) == 0 {
			return nil, dynamic.Errorf("%s has no server.N", dynamic.Value)
		}
	}
	for _, line := range lines {
		s, err := parseServer(line)
		if err != nil {
			return nil, err
		}
		for _, other := range servers {
			if other.ID == s.ID || other.Addr == s.Addr {
				return nil, line.Errorf("line %d has the same id or address", other.Line)
			}
		}
		servers = append(servers, s)
	}
	if len(servers) > 0 && !slices.ContainsFunc(servers, func(s Server) bool { return !s.Observer }) {
		return nil, lines[0].Errorf("all servers are observers")
	}
	return servers, nil
}

// ReadMyID returns the server's id from the file myid in its dataDir, in the
// form of Server.ID.
func ReadMyID(dataDir string) (string, error) {
	f, err := textfile.Read(filepath.Join(dataDir, "myid"))
	if err != nil {
		return "", err
	}
	line, _, _ := strings.Cut(strings.TrimSpace(f.Text), "\n") // ZooKeeper reads one line
	id, ok := parseID(strings.TrimSpace(line))
	if !ok {
		return "", exit.Usagef("%s: %.80q is not the number of a server", f.Name, line)
	}
	return id, nil
}

// parseID returns a server's number without leading zeros.
func parseID(text string) (string, bool) {
	n, err := strconv.ParseUint(text, 10, 63)
	return strconv.FormatUint(n, 10), err == nil
}

// HasData reports whether ZooKeeper has stored a snapshot or a log in dir,
// which is a dataDir, a dataLogDir, or the version-2 in one of them.
func HasData(dir string) bool {
	has, _ := FindData(dir) // whoever opens it reports the error
	return has
}

// FindData is HasData, and fails if the directory exists but cannot be read.
func FindData(dir string) (bool, error) {
	if abs, _ := filepath.Abs(dir); filepath.Base(abs) != "version-2" {
		dir = filepath.Join(dir, "version-2")
	}
	files, err := os.ReadDir(dir)
	if os.IsNotExist(err) {
		err = nil
	}
	return slices.ContainsFunc(files, func(f os.DirEntry) bool { return dataFile.MatchString(f.Name()) }), err
}

var dataFile = regexp.MustCompile(`^(snapshot|log)\.[0-9a-f]+(\.gz|\.snappy)?$`)
