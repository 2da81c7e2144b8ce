<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session;

use Coatcheck\Client\ManagedSession;
use Coatcheck\Client\Migration\Stage;
use Coatcheck\Client\Reason;
use Coatcheck\Client\SessionOptions;
use Coatcheck\Client\SessionWrite;
use Coatcheck\Exception as CoatcheckException;
use Coatcheck\Laravel\Session\Conflict\Difference;
use Coatcheck\Laravel\Session\Conflict\Draft;
use Coatcheck\Laravel\Session\Conflict\Overlap;
use Coatcheck\Laravel\Session\Conflict\Payload;
use Coatcheck\Laravel\Session\Conflict\Resolution;
use Coatcheck\Laravel\Session\Conflict\Version;
use Coatcheck\Laravel\Session\Identity\Labeler;
use Coatcheck\Laravel\Session\Identity\StaleCookies;
use Coatcheck\Laravel\Session\Tracking\Usage;
use Coatcheck\RefusedException;

/**
 * Commits a session with its label, and resolves a conflict with a concurrent write.
 *
 * @internal
 */
final class SessionWriter
{
    /** The store's description of the next write, which saves decrypting and decoding it. */
    private ?Draft $expected = null;

    public function __construct(
        private readonly SessionOptions $options,
        private readonly Payload $payload,
        private readonly Labeler $labeler,
        private readonly SessionLog $log,
        private readonly StaleCookies $cookies,
    ) {
    }

    public function expect(Draft $draft): void
    {
        $this->expected = $draft;
    }

    /**
     * Stores a session that has not been read.
     *
     * @throws CoatcheckException if the request fails or is rejected
     */
    public function create(ManagedSession $session, string $data, string $locking): void
    {
        $draft = $this->describe($data, $session->data());
        $session->create($data, $this->findLabel($draft->attributes), $locking, $draft->isBookkeeping());
    }

    /**
     * Stores a session regardless of what it has contained.
     *
     * @throws CoatcheckException if the request fails or is rejected
     */
    public function replace(ManagedSession $session, string $data): void
    {
        $draft = $this->describe($data, $session->data());
        $session->commit(new SessionWrite($data, $this->findLabel($draft->attributes), $draft->isBookkeeping()));
    }

    /**
     * @return bool false if changes were rejected or discarded
     *
     * @throws CoatcheckException if the request fails
     */
    public function commit(ManagedSession $session, string $data, WriteKind $kind): bool
    {
        if ($session->isReadonly() && !$session->opened()?->isFound) {
            return true;
        }
        $draft = $this->describe($data, $session->data());
        if ($session->isReadonly() && $draft->difference !== Difference::None) {
            $attributes = $draft->difference === Difference::Data ? $this->payload->decode($session->data()) : $draft->attributes;
            $draft = new Draft($session->data(), $attributes, $session->data(), Difference::None, $draft->usage);
        }
        try {
            $resolution = $this->send($session, $draft, $kind);
        } catch (RefusedException $e) {
            if ($e->getReason() === Reason::DESTROYED && $kind !== WriteKind::OutsideRequest) {
                $this->cookies->mark($session->id);
            }
            $hasLostNothing = $e->getReason() !== Reason::FULL && $this->payload->equalsExceptBookkeeping($draft->data, $session->data());
            return $hasLostNothing || $this->log->reportRejection($session->id, $e);
        }
        if ($resolution === null || $resolution->lostKeys === []) {
            return true;
        }
        $this->log->reportLostKeys($session->id, $resolution);
        return !$resolution->discardsOurs;
    }

    /** @return Resolution|null null unless the write overlapped another without locking */
    private function send(ManagedSession $session, Draft $draft, WriteKind $kind): ?Resolution
    {
        // Until the live stage of a migration, coatcheck copies the old store, which overwrites.
        $isPrimary = $this->options->stage === null || $this->options->stage === Stage::Live;
        $validates = $isPrimary && $session->isUnlocked() && !$session->isReadonly() && $draft->attributes !== null;
        $resolution = null;
        $stored = $draft->attributes;
        $session->commit(new SessionWrite(
            $draft->difference === Difference::None ? $session->data() : $draft->data,
            $this->findLabel($draft->attributes),
            isBookkeeping: $draft->isBookkeeping(),
            onConflict: match (true) {
                !$validates => SessionWrite::FOLLOW_LOCKING,
                // A worker can have read the session long ago, and must not bring it back for good.
                $kind === WriteKind::OutsideRequest => SessionWrite::VALIDATE,
                default => SessionWrite::VALIDATE_OR_RECREATE,
            },
            resolve: function (string $theirs) use ($session, $draft, $kind, $validates, &$resolution, &$stored): ?array {
                $resolution = $validates ? $this->resolveOverlap($draft, $theirs) : null;
                $stored = $validates
                    ? ($resolution === null ? $draft->attributes : $resolution->result->toAttributes())
                    : $this->payload->resolveConflict($draft->baseData, $draft->data, $theirs, $this->isLateWrite($kind));
                return $stored === null ? null : $this->buildReplacement($stored, $theirs);
            },
            // Flash data that outlasts the request was flashed again, as by a second submission of a form.
            isRewrite: $kind !== WriteKind::OutsideRequest && !$session->isReadonly() && !empty($draft->attributes['_flash']['old']),
        ));
        if ($isPrimary && $kind !== WriteKind::OutsideRequest) {
            $stored = $session->isOutdated() ? $this->payload->decode($session->fetchLatest()->data) : $stored;
            if ($stored !== null && ($stored['_token'] ?? null) !== ($draft->attributes['_token'] ?? null)) {
                $this->cookies->mark($session->id);
            }
        }
        return $resolution;
    }

    /** @return Resolution|null null if a version is not a Laravel session, in which case ours replaces it */
    private function resolveOverlap(Draft $draft, string $theirs): ?Resolution
    {
        // Ours is decoded too, so that all three have the same kind of objects.
        $attributes = array_map($this->payload->decode(...), [$draft->baseData, $draft->data, $theirs]);
        if (in_array(null, $attributes, true)) {
            return null;
        }
        $mergeKeys = array_map(trim(...), explode(',', $this->options->mergeKeys));
        return (new Overlap(...array_map(Version::fromAttributes(...), $attributes), usage: $draft->usage, mergeKeys: $mergeKeys))->resolve();
    }

    /**
     * @param array<mixed> $attributes
     * @return array{data: string, label: ?string, bookkeeping: bool}
     */
    private function buildReplacement(array $attributes, string $theirs): array
    {
        $data = $this->payload->seal($attributes);
        $isBookkeeping = $this->payload->compare($data, $theirs) !== Difference::Data;
        return ['data' => $data, 'label' => $this->findLabel($attributes), 'bookkeeping' => $isBookkeeping];
    }

    /** False in merge mode, after a lock timeout and after a rejected write. */
    private function isLateWrite(WriteKind $kind): bool
    {
        return match ($kind) {
            WriteKind::InRequest => false,
            WriteKind::AfterRelease => true,
            WriteKind::OutsideRequest => $this->options->locking !== SessionOptions::MERGE,
        };
    }

    /** An application can also write through the handler, or through a store of its own. */
    private function describe(string $data, string $baseData): Draft
    {
        $expected = $this->expected;
        $this->expected = null;
        if ($expected !== null && $expected->data === $data && $expected->baseData === $baseData) {
            return $expected;
        }
        return new Draft($data, $this->payload->decode($data), $baseData, $this->payload->compare($data, $baseData), Usage::unknown());
    }

    /**
     * @param array<mixed>|null $attributes
     * @return string|null null keeps the stored label
     */
    private function findLabel(?array $attributes): ?string
    {
        return $attributes === null ? null : $this->labeler->find($attributes);
    }
}
