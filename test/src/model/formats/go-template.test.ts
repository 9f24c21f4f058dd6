import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatGoValue, parseGoTemplate } from '#model/formats/go-template.ts'

const functions = {
  pair: { arity: 2, call: (...args: unknown[]) => args.join('+') },
  fail: { call: () => null },
}

/** Renders a template in which every field evaluates to its own path. */
const render = (text: string): string =>
  parseGoTemplate(text, functions).render((path) => path.join('/'))

test('renders fields, literals and calls, and trims white space on request', () => {
  assert.equal(render('{{.A.B}} {{ "a\\tb" }} {{pair `x y` .C}}'), 'A/B a\tb x y+C')
  assert.equal(render('a {{- .B -}} c'), 'aBc')
})

test('lists the fields of a template in order', () => {
  assert.deepEqual(parseGoTemplate('{{.A.B}}{{.}}{{pair .C "d"}}', functions).fields, ['A.B', 'C'])
})

test('rejects unsupported actions when parsing, and bad arguments when rendering', () => {
  for (const action of [
    '{{}}',
    '{{.A .B}}',
    '{{pair .A}}',
    '{{.A|pair}}',
    '{{.A "b}}',
    '{{end}}',
  ]) {
    assert.throws(() => parseGoTemplate(action, functions), { name: 'TemplateError', action })
  }
  assert.throws(() => parseGoTemplate('{{.A', functions), { action: null })
  assert.throws(() => render('{{fail .A}}'), { action: '{{fail .A}}' })
})

const data = {
  Name: 'web',
  Slot: '2',
  Count: 3,
  List: ['a', 'b', 'c'],
  Map: { y: '2', x: '1' },
  None: [],
}

const run = (text: string): string =>
  parseGoTemplate(text, functions).render((path) =>
    path.reduce<unknown>((value, name) => Reflect.get(Object(value), name), data),
  )

test('evaluates control structures, pipelines and variables as Go does', () => {
  const cases = {
    '{{if eq .Slot "1"}}a{{else if eq .Slot "3" "2"}}b{{else}}c{{end}}!': 'b!',
    '{{if and .Name (not .None) (gt .Count 2)}}yes{{end}}': 'yes',
    '{{or .None .Name (fail)}} {{and 0 (fail)}} {{ne .Name "web"}}': 'web 0 false',
    '{{.Name | pair "a" | printf "%q"}} {{.List | len}}': '"a+web" 3',
    '{{printf "%-4s|%03d|%x" .Name .Count 255}}': 'web |003|ff',
    '{{with .Map}}{{.x}}{{$.Name}}{{end}}{{with .None}}a{{else}}b{{end}}': '1webb',
    '{{range $key, $value := .Map}}{{$key}}={{$value}},{{end}}': 'x=1,y=2,',
    '{{range .List}}{{if eq . "a"}}{{continue}}{{end}}{{.}}{{break}}{{end}}': 'b',
    '{{range .None}}a{{else}}none{{end}}{{range 2}}{{.}}{{end}}': 'none01',
    '{{$x := "a"}}{{if true}}{{$x = "b"}}{{$x := "c"}}{{end}}{{$x}}': 'b',
    '{{define "t"}}<{{.}}>{{end}}{{template "t" .Name}}{{block "u" .Map}}{{.y}}{{end}}': '<web>2',
    '{{index .List 1}}{{slice .Name 1}}{{(.Map).x}}{{print 1 2 "a"}}': 'beb11 2a',
    'a {{- /* }} */ -}}\n b{{"}}"}}{{"{{"}}': 'ab}}{{',
    '{{urlquery "a b&é"}} {{html "<a&\'>"}} {{js "\'<"}}':
      "a+b%26%C3%A9 &lt;a&amp;&#39;&gt; \\'\\u003C",
  }
  for (const [template, text] of Object.entries(cases)) assert.equal(run(template), text, template)
})

test('names the action that is unbalanced or has the wrong types', () => {
  const cases = {
    '{{if .Name}}a': '{{if .Name}}',
    '{{if .Name}}{{else}}{{else}}{{end}}': '{{else}}',
    '{{break}}': '{{break}}',
    '{{eq .Slot 2}}': '{{eq .Slot 2}}',
    '{{$missing}}': '{{$missing}}',
    '{{len (.Name}}': '{{len (.Name}}',
    '{{template "missing"}}': '{{template "missing"}}',
  }
  for (const [template, action] of Object.entries(cases)) {
    assert.throws(() => run(template), { name: 'TemplateError', action }, template)
  }
})

test('bounds the depth, the steps and the size of a template', () => {
  for (const template of [
    `{{${'('.repeat(1000)}1${')'.repeat(1000)}}}`,
    `${'{{if 1}}'.repeat(1000)}${'{{end}}'.repeat(1000)}`,
    '{{define "t"}}{{template "t"}}{{end}}{{template "t"}}',
    '{{range 1000}}{{range 1000}}{{end}}{{end}}',
    '{{$x := "a"}}{{range 40}}{{$x = print $x $x}}{{end}}',
    '{{$x := "<"}}{{range 18}}{{$x = print $x $x}}{{end}}{{urlquery $x}}',
  ]) {
    assert.throws(() => run(template), /nested too deeply|too many steps/, template)
  }
})

test('formats lists, maps and null as Go does', () => {
  assert.equal(formatGoValue({ b: [1, 'x'], a: null }), 'map[a:<no value> b:[1 x]]')
})

test('bounds the number of actions, and finds a comment only at the start of one', () => {
  assert.throws(() => parseGoTemplate('{{1}}'.repeat(20_001), functions), /20000 other actions/)
  assert.deepEqual(parseGoTemplate('{{.a/*}}{{.b*/}}', functions).fields, ['a/*', 'b*/'])
})
