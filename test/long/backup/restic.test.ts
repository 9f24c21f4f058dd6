// The restic and rclone of this system.
import { describe } from 'node:test'
import { testManager, testTargetDisk, testWorker } from './restic-cases.ts'

describe('a manager', testManager)
describe('a worker', () => testWorker())
describe('the disk of a target', () => testTargetDisk())
