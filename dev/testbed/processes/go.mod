module druid.local/processes

go 1.24.0

require (
	github.com/fsnotify/fsnotify v1.9.0
	golang.org/x/sys v0.13.0
)
