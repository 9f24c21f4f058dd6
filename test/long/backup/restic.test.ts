// The restic and rclone of this system.
import { describe } from 'node:test'
import { testManager, testWorker } from './restic-cases.ts'

describe('a manager', testManager)
describe('a worker', () => testWorker())
