// fast-check with the seed of this run. By itself it takes a seed from the clock, so the same tree
// could pass one run and fail the next.
import { configureGlobal } from 'fast-check'
import { firstSeed } from './failed-seeds.ts'

configureGlobal({ seed: firstSeed })

export * from 'fast-check'
