import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Command, Option } from 'commander'
import { withOptions } from '#clients/meshctl/flags/common-flags.ts'
import { booleanOptions, FlagValues } from '#clients/meshctl/flags/flag-values.ts'

const parse = (options: readonly Option[], ...args: string[]): object =>
  withOptions(new Command(), options).parse(args, { from: 'user' }).opts()

test('a flag has one key, in whichever way a command declares it', () => {
  for (const options of [[new Option('--dry-run')], booleanOptions('--dry-run', '')]) {
    const parsed = parse(options, '--dry-run')
    assert.deepEqual(parsed, { dryRun: true })

    const flags = new FlagValues(parsed, {})
    assert.equal(flags.isOn('dry-run'), true)
    assert.equal(flags.hasOtherThan('dry-run'), false)
    assert.equal(flags.hasOtherThan('accept'), true)
  }
})

test('a flag that starts with no- negates no other flag', () => {
  const options = booleanOptions('--no-resolve-image', '')
  assert.deepEqual(parse(options), {})
  assert.deepEqual(parse(options, '--no-resolve-image'), { noResolveImage: true })
  assert.deepEqual(parse(options, '--no-resolve-image=false'), { noResolveImage: false })
})
