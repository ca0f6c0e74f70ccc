// Makes each new volume world-writable. The provisioner creates volumes for root only, and fsGroup does not apply to
// hostPath volumes.
package main

import (
	"log"
	"os"
	"path/filepath"

	"github.com/fsnotify/fsnotify"
)

// Where the host-path provisioner makes the directories of volumes.
const volumes = "/tmp/hostpath_pv"

func main() {
	if err := os.MkdirAll(volumes, 0o755); err != nil {
		log.Fatalln(err)
	}
	watcher, err := fsnotify.NewWatcher()
	if err != nil {
		log.Fatalln(err)
	}
	if err := watcher.Add(volumes); err != nil {
		log.Fatalln(err)
	}
	before, err := os.ReadDir(volumes)
	if err != nil {
		log.Fatalln(err)
	}
	for _, volume := range before {
		open(filepath.Join(volumes, volume.Name()))
	}
	for {
		select {
		case event := <-watcher.Events:
			if event.Has(fsnotify.Create) {
				open(event.Name)
			}
		case err := <-watcher.Errors:
			log.Println("cannot watch volumes:", err)
		}
	}
}

func open(path string) {
	if err := os.Chmod(path, 0o777); err != nil && !os.IsNotExist(err) {
		log.Println("cannot make a volume writable:", err)
	}
}
