module druid.local/processes

go 1.27.0

require (
	github.com/fsnotify/fsnotify v1.10.1
	golang.org/x/sys v0.51.0
)
