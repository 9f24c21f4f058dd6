import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  expandContainer,
  validateTemplates,
  expandTemplate,
  type TemplateContext,
  validateTemplate,
} from '#model/container-template.ts'

const context: TemplateContext = {
  Service: { ID: 's1', Name: 'web', Labels: { tier: 'gold', 'a.b': 'c' } },
  Node: { ID: 'n1', Hostname: 'alpha', Platform: { Architecture: 'x86_64', OS: 'linux' } },
  Task: { ID: 't1', Name: 'web.2.t1', Slot: '2' },
}

/** Expands a template that must be valid. */
function expand(text: string): string {
  const result = expandTemplate(text, context)
  assert.ok(result.kind === 'text', text)
  return result.text
}

test("expands Swarm's templates as Go does", () => {
  const cases: readonly (readonly [string, string])[] = [
    ['plain', 'plain'],
    ['{{.Service.ID}}/{{ .Service.Name }}', 's1/web'],
    ['{{.Node.ID}} {{.Node.Hostname}}', 'n1 alpha'],
    ['{{.Node.Platform.OS}}-{{.Node.Platform.Architecture}}', 'linux-x86_64'],
    ['{{.Task.Name}}:{{.Task.Slot}}:{{.Task.ID}}', 'web.2.t1:2:t1'],
    ['{{.Service.Labels}}', 'map[a.b:c tier:gold]'],
    ['{{.Service.Labels.tier}}{{.Service.Labels.none}}', 'gold'],
    ['{{index .Service.Labels "a.b"}}', 'c'],
    ['{{index .Service.Labels `none`}}', ''],
    ['{{join "-" .Service.Name .Task.Slot}}', 'web-2'],
    ['{{if eq .Task.Slot "1"}}primary{{else}}replica{{end}}', 'replica'],
    ['{{.Node.Platform}}', '{x86_64 linux}'],
    ['{{with .Node}}{{.Hostname | printf "%s.local"}}{{end}}', 'alpha.local'],
    ['a {{- .Task.Slot }} b', 'a2 b'],
    ['a {{- .Task.Slot -}} b', 'a2b'],
  ]
  for (const [template, text] of cases) {
    assert.equal(expand(template), text, template)
  }
})

test('expands templates that Go rejects but that a stored spec may contain', () => {
  const cases: readonly (readonly [string, string])[] = [
    ['{{.Service.Labels.com.example.tier}}', ''],
    ['{{.Service.Labels.tier|upper}}', ''],
    ['{{.Service.Labels.}}', ''],
    ['{{.Task.Slot"}}', '2'],
  ]
  for (const [template, text] of cases) {
    assert.equal(validateTemplate(template), null, template)
    assert.equal(expand(template), text, template)
  }
})

test('rejects unknown fields and functions, and quotes the template', () => {
  const invalid = [
    '{{.Unknown}}',
    '{{.Service}}',
    '{{.Task.Slot',
    '{{}}',
    '{{env "X"}}',
    '{{index .Task.ID "x"}}',
  ]
  for (const template of invalid) {
    const problem = validateTemplate(template)
    assert.ok(problem?.includes(JSON.stringify(template)), template)
  }
  assert.equal(validateTemplate('{{.Service.Labels.any}} {{index .Service.Labels "x"}}'), null)
})

test('expands only the environment, the hostname and mounts', () => {
  const result = expandContainer(
    {
      Env: ['A={{.Task.Slot}}', 'B'],
      Hostname: '{{.Service.Name}}',
      Dir: '/{{.Task.Slot}}',
      Mounts: [
        {
          Type: 'volume',
          Source: 'data-{{.Task.Slot}}',
          Target: '/{{.Node.Hostname}}',
          VolumeOptions: {
            Labels: { of: '{{.Task.ID}}' },
            DriverConfig: { Name: 'local', Options: { o: '{{.Node.ID}}' } },
          },
        },
      ],
    },
    context,
  )
  assert.deepEqual(result, {
    kind: 'spec',
    spec: {
      Env: ['A=2', 'B'],
      Hostname: 'web',
      Dir: '/{{.Task.Slot}}',
      Mounts: [
        {
          Type: 'volume',
          Source: 'data-2',
          Target: '/alpha',
          VolumeOptions: {
            Labels: { of: 't1' },
            DriverConfig: { Name: 'local', Options: { o: 'n1' } },
          },
        },
      ],
    },
  })
  const invalid = expandContainer({ Env: ['A={{.Nothing}}'] }, context)
  assert.equal(invalid.kind, 'malformed')
})

test('the templates of a spec share one budget', () => {
  const entry = 'A={{range 10000}}{{end}}'
  assert.equal(expandContainer({ Env: [entry] }, context).kind, 'spec')
  const many = expandContainer({ Env: Array.from({ length: 100 }, () => entry) }, context)
  assert.ok(many.kind === 'malformed')
  assert.match(many.problem, /too many steps/)
  assert.deepEqual(many.path, ['Env', 4])
})

test('long field paths and the length of all templates are bounded too', () => {
  const path = `{{$a := .Task}}{{range 1000}}{{if $a${'.a'.repeat(1000)}}}{{end}}{{end}}`
  assert.match(validateTemplates({ Env: [`A=${path}`] })?.problem ?? '', /too many steps/)

  const Env = Array.from({ length: 9 }, () => `A={{.Task.Slot}}${'a'.repeat(60_000)}`)
  assert.equal(validateTemplates({ Env: Env.slice(1) }), null)
  assert.match(validateTemplates({ Env })?.problem ?? '', /too long/)
})
