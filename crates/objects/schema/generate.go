// Prints the field table of the Kubernetes API types. ../src/schema.rs describes the format.
//
//	go run generate.go > fields.txt
//
// It requires the Go version of the newest release. To add a release, raise `newest`.
//
// The .proto files do not show which fields are pointers, and reflection would have to compile every release, so this
// program reads the Go declarations.
package main

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"log"
	"maps"
	"os/exec"
	"path"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Kubernetes removes fields and API versions that old backups still contain, so the table merges these minor versions.
const oldest, newest = 20, 37

// The types that the decoder implements itself.
var builtIn = strings.Fields("string bool int32 int64 Time MicroTime Quantity IntOrString FieldsV1 RawExtension")

var neverStored = regexp.MustCompile(`Review$|policy/\w+\.Eviction$|\.(Binding|Scale|TokenRequest)$|/apidiscovery/`)

type declaration struct {
	file       *ast.File
	importPath string
	definition ast.Expr
}

var (
	declarations map[string]declaration // of one release, by "IMPORTPATH.NAME"
	visited      map[string]bool
	customJSON   = map[string]bool{}
	groups       = map[string]string{} // by import path
	messages     = map[string]map[int]string{}
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// load parses the packages of a module that match a pattern.
func load(module string, minor int, packages string) {
	var download struct{ Dir string }
	output := must(exec.Command("go", "mod", "download", "-json", fmt.Sprintf("%s@v0.%d.0", module, minor)).Output())
	must(0, json.Unmarshal(output, &download))
	for _, name := range must(filepath.Glob(path.Join(download.Dir, packages, "*.go"))) {
		if strings.Contains(path.Base(name), "generated") || strings.HasSuffix(name, "_test.go") {
			continue
		}
		importPath := module + strings.TrimPrefix(path.Dir(name), download.Dir)
		file := must(parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution))
		ast.Inspect(file, func(node ast.Node) bool {
			switch node := node.(type) {
			case *ast.TypeSpec:
				declarations[importPath+"."+node.Name.Name] = declaration{file, importPath, node.Type}
			case *ast.ValueSpec:
				if node.Names[0].Name == "GroupName" {
					groups[importPath] = must(strconv.Unquote(node.Values[0].(*ast.BasicLit).Value))
				}
			case *ast.FuncDecl:
				if node.Name.Name == "UnmarshalJSON" {
					customJSON[fmt.Sprint(importPath, ".", node.Recv.List[0].Type.(*ast.StarExpr).X)] = true
				}
				return false
			}
			return true
		})
	}
}

// typeOf returns a type in the notation of the table, and adds the messages that it refers to.
func (d declaration) typeOf(expression ast.Expr) string {
	switch it := expression.(type) {
	case *ast.StarExpr:
		return d.typeOf(it.X)
	case *ast.MapType:
		return "{}" + d.typeOf(it.Value)
	case *ast.ArrayType:
		if fmt.Sprint(it.Elt) == "byte" {
			return "bytes"
		}
		return "[]" + d.typeOf(it.Elt)
	case *ast.Ident:
		return named(d.importPath, it.Name)
	case *ast.SelectorExpr:
		for _, imported := range d.file.Imports {
			importPath, alias := must(strconv.Unquote(imported.Path.Value)), fmt.Sprint(it.X)
			if imported.Name.String() == alias || imported.Name == nil && path.Base(importPath) == alias {
				return named(importPath, it.Sel.Name)
			}
		}
	}
	panic(fmt.Sprintf("%s: unsupported type %v", d.importPath, expression))
}

func named(importPath, name string) string {
	if slices.Contains(builtIn, name) {
		return name
	}
	d, found := declarations[importPath+"."+name]
	if !found || customJSON[importPath+"."+name] {
		log.Fatalf("%s.%s needs its own rule in the decoder", importPath, name)
	}
	definition, isStruct := d.definition.(*ast.StructType)
	if !isStruct {
		return d.typeOf(d.definition)
	}
	message := path.Join(groups[importPath], path.Base(importPath)) + "." + name
	if !visited[message] {
		visited[message] = true
		if messages[message] == nil {
			messages[message] = map[int]string{}
		}
		for _, field := range definition.Fields.List {
			d.addField(messages[message], field)
		}
	}
	return message
}

func (d declaration) addField(fields map[int]string, field *ast.Field) {
	tag := reflect.StructTag(must(strconv.Unquote(field.Tag.Value)))
	if isEmbedded(field, "TypeMeta") {
		return
	}
	number := must(strconv.Atoi(strings.Split(tag.Get("protobuf"), ",")[1]))
	name, options, _ := strings.Cut(tag.Get("json"), ",")
	kind := d.typeOf(field.Type)
	_, isPointer := field.Type.(*ast.StarExpr)
	isScalar := kind[0] >= 'a' && !strings.ContainsAny(kind, ".{")
	if !isPointer && (strings.Contains(options, "omitzero") || isScalar && strings.Contains(options, "omitempty")) {
		name += "?"
	}
	fields[number] = name + ":" + kind
}

func isEmbedded(field *ast.Field, name string) bool {
	selector, ok := field.Type.(*ast.SelectorExpr)
	return ok && selector.Sel.Name == name
}

func main() {
	kinds := map[string]string{}
	for minor := oldest; minor <= newest; minor++ {
		declarations, visited = map[string]declaration{}, map[string]bool{}
		load("k8s.io/api", minor, "*/v*")
		load("k8s.io/apimachinery", minor, "pkg/apis/meta/v1")
		load("k8s.io/apimachinery", minor, "pkg/types")
		for name, d := range declarations {
			it, ok := d.definition.(*ast.StructType)
			if !ok || len(it.Fields.List) < 2 || neverStored.MatchString(name) {
				continue
			}
			if isEmbedded(it.Fields.List[0], "TypeMeta") && isEmbedded(it.Fields.List[1], "ObjectMeta") {
				kinds[named(d.importPath, path.Ext(name)[1:])] = "*"
			}
		}
	}
	fmt.Printf("# Generated by generate.go from k8s.io/api and k8s.io/apimachinery, v0.%d.0 to v0.%d.0.\n", oldest, newest)
	fmt.Println("# Copyright The Kubernetes Authors. Licensed under the Apache License, Version 2.0.")
	for _, message := range slices.Sorted(maps.Keys(messages)) {
		fmt.Print(kinds[message], message)
		for _, number := range slices.Sorted(maps.Keys(messages[message])) {
			fmt.Printf(" %d:%s", number, messages[message][number])
		}
		fmt.Println()
	}
}
