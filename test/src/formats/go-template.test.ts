import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatGoValue, parseGoTemplate } from '../../../src/formats/go-template.ts'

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

test('formats lists, maps and null as Go does', () => {
  assert.equal(formatGoValue({ b: [1, 'x'], a: null }), 'map[a:<no value> b:[1 x]]')
})
