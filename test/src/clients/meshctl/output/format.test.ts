import assert from 'node:assert/strict'
import { test } from 'node:test'
import { humanBytes, humanDuration } from '#model/formats/units.ts'
import { formatTable } from '#clients/meshctl/output/format.ts'
import { parseTemplate } from '#clients/meshctl/output/template.ts'

test('renders fields, JSON and maps, and names a missing field', () => {
  const value = { A: { B: 'c', N: 3, L: ['x', 'y'], M: { k: 'v' } } }
  const render = (text: string): string => parseTemplate(text).render(value)
  assert.equal(render('{{.A.B}} is {{ .A.N }}'), 'c is 3')
  assert.equal(render('{{json .A.L}}'), '["x","y"]')
  assert.equal(render('{{.A.L}} {{.A.M}}'), '[x y] map[k:v]')
  assert.equal(render('{{upper .A.B}}\\t{{len .A.L}}'), 'C\t2')
  assert.equal(render('{{range .A.L}}{{.}}{{"\\n"}}{{end}}\\n'), 'x\ny\n\n')
  assert.equal(render('{{index .A.M "k"}}'), 'v')
  assert.throws(() => render('{{.A.X}}'), /no field X/)
  assert.throws(() => render('{{range .A}}'), /not understood/)
  assert.throws(() => render('{{.A'), /not closed/)
})

test('a table has no borders and no trailing spaces', () => {
  const text = formatTable([
    ['ID', 'NAME', 'PORTS'],
    ['a-longer-id', 'x', ''],
  ])
  assert.equal(text, 'ID            NAME      PORTS\na-longer-id   x\n')
})

test('formats durations and sizes as Docker does', () => {
  const second = 1000
  const cases: [number, string][] = [
    [0, 'less than a second'],
    [1.5 * second, '1 second'],
    [59 * second, '59 seconds'],
    [90 * second, 'about a minute'],
    [600 * second, '10 minutes'],
    [4000 * second, 'about an hour'],
    [36 * 3600 * second, '36 hours'],
    [10 * 86_400 * second, '10 days'],
  ]
  for (const [ms, expected] of cases) assert.equal(humanDuration(ms), expected)
  assert.equal(humanBytes(4 * 1024 ** 3), '4GiB')
  assert.equal(humanBytes(1536), '1.5KiB')
})
