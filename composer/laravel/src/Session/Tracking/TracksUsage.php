<?php

declare(strict_types=1);

namespace Coatcheck\Laravel\Session\Tracking;

use Coatcheck\Client\SessionOptions;
use Coatcheck\Laravel\Session\CoatcheckSessionHandler;
use Coatcheck\Laravel\Session\Conflict\Difference;
use Coatcheck\Laravel\Session\Conflict\Draft;
use Coatcheck\Laravel\Session\Conflict\Payload;
use Illuminate\Support\Arr;

/**
 * Makes a session store note its Usage and maintain its Footprint, and describe its writes to the handler.
 * The signatures are those of Laravel's store.
 *
 * @internal
 */
trait TracksUsage
{
    /**
     * Returns the current tenant's handler; null if the store does not follow the tenant. The store itself cannot
     * be replaced, because guards, redirectors and Octane hold on to it.
     */
    private ?\Closure $selector = null;

    private Usage $usage;
    private Baseline $baseline;

    /** Whether the store was given an ID since it last started, as it is for each request of a worker. */
    private bool $awaitsStart = true;

    public function initialize(?\Closure $selector): static
    {
        $this->selector = $selector;
        $this->usage = Usage::unknown();
        $this->baseline = new Baseline();
        return $this;
    }

    /** Returns the handler that has served the last session, even if the tenant has changed since. */
    public function lastHandler(): \SessionHandlerInterface
    {
        return $this->handler;
    }

    /** A request keeps the session that it has started. */
    public function getHandler()
    {
        return $this->started ? $this->handler : $this->selector?->__invoke() ?? $this->handler;
    }

    public function setHandler(\SessionHandlerInterface $handler)
    {
        $this->selector = null;
        return $this->handler = $handler;
    }

    public function setId($id)
    {
        parent::setId($id);
        $this->awaitsStart = true;
    }

    public function migrate($destroy = false)
    {
        $awaitsStart = $this->awaitsStart;
        $this->handler = $awaitsStart ? $this->getHandler() : $this->handler;
        $isMigrated = parent::migrate($destroy);
        $this->awaitsStart = $awaitsStart;
        return $isMigrated;
    }

    /** @throws \Coatcheck\Exception if the read fails */
    public function start()
    {
        if ($this->awaitsStart) {
            $this->handler = $this->selector?->__invoke() ?? $this->handler;
        }
        // A request that starts again can still hold any value of its first start.
        $isFirstStart = $this->awaitsStart && Payload::hasOnlyBookkeeping($this->attributes);
        $this->usage = $isFirstStart ? new Usage() : Usage::unknown();
        $this->awaitsStart = false;
        $isStarted = parent::start();
        if (CoatcheckSessionHandler::fromStore($this)?->findSession($this->id)->isUnlocked() !== true) {
            $this->usage = Usage::unknown(); // the daemon's merge does not combine footprints
        }
        return $isStarted;
    }

    /** @throws \Coatcheck\Exception if the write fails */
    public function save()
    {
        $this->handler = $this->awaitsStart ? $this->getHandler() : $this->handler;
        if ($this->baseline->id !== $this->id) {
            $this->baseline = new Baseline($this->id); // nothing crosses a new ID
        }
        try {
            parent::save();
        } finally {
            $this->attributes = self::hideFootprint($this->attributes);
            $this->usage->markSaved();
        }
    }

    /** Also restores the footprint, because this is the last step before Laravel serializes the attributes. */
    public function ageFlashData()
    {
        $this->attributes = self::hideFootprint($this->attributes);
        parent::ageFlashData();
        $this->attributes['_flash']['new'] = $this->baseline->differsEvidently($this->attributes)
            ? $this->extendFootprint()
            : (array) Footprint::findRecord($this->baseline->attributes);
    }

    public function get($key, $default = null)
    {
        $this->usage->addRead(self::toPath($key));
        return parent::get($key, $default);
    }

    public function all()
    {
        $this->usage->addRead(Usage::EVERYTHING);
        return parent::all();
    }

    public function only(array $keys)
    {
        foreach ($keys as $key) {
            $this->usage->addRead(self::toPath($key));
        }
        return parent::only($keys);
    }

    public function except(array $keys)
    {
        return Arr::except($this->all(), $keys);
    }

    public function pull($key, $default = null)
    {
        $this->usage->addRead(self::toPath($key));
        $this->usage->addWrite(self::toPath($key));
        return parent::pull($key, $default);
    }

    public function remove($key)
    {
        return $this->pull($key);
    }

    public function put($key, $value = null)
    {
        foreach (\is_array($key) ? array_keys($key) : [$key] as $path) {
            $this->usage->addWrite(self::toPath($path));
        }
        parent::put($key, $value);
    }

    public function push($key, $value)
    {
        $list = parent::get($key, []);
        if (!\is_array($list)) {
            parent::push($key, $value); // a read and a write
            return;
        }
        $list[] = $value;
        parent::put($key, $list);
        $this->usage->addPush(self::toPath($key));
    }

    public function forget($keys)
    {
        foreach ($keys instanceof \UnitEnum ? [$keys] : (array) $keys as $key) {
            $this->usage->addWrite(self::toPath($key));
        }
        parent::forget($keys);
    }

    public function flush()
    {
        $this->usage->addRead(Usage::EVERYTHING);
        parent::flush();
    }

    /** A macro can use the attributes directly. */
    public function __call($method, $parameters)
    {
        $this->usage->addRead(Usage::EVERYTHING);
        /** @psalm-suppress UndefinedMethod Laravel 8 has no macros here, so the call fails either way */
        return parent::__call($method, $parameters);
    }

    protected function readFromHandler()
    {
        $this->baseline = new Baseline();
        $attributes = parent::readFromHandler();
        $this->baseline = new Baseline($this->id, $this->baseline->plaintext, $this->baseline->data, $attributes);
        return self::hideFootprint($attributes);
    }

    protected function prepareForUnserialize($data)
    {
        $this->baseline = new Baseline(plaintext: parent::prepareForUnserialize($data), data: $data);
        return $this->baseline->plaintext;
    }

    protected function prepareForStorage($data)
    {
        $base = $this->baseline;
        /** @psalm-suppress DocblockTypeContradiction Laravel passes on the failure of json_encode() */
        $plaintext = \is_string($data) ? $data : $this->encodeAttributes($this->attributes);
        $difference = $base->compare($plaintext, $this->attributes, $this->usage, $this->encodeAttributes(...));
        // A change to an object shows only now, which costs a second encoding.
        if ($difference === Difference::Data && !$base->differsEvidently($this->attributes)) {
            $this->attributes['_flash']['new'] = $this->extendFootprint();
            $plaintext = $this->encodeAttributes($this->attributes);
        }
        $stored = $difference === Difference::None ? $base->data : parent::prepareForStorage($plaintext);
        $this->baseline = new Baseline($this->id, $plaintext, $stored, $this->attributes);
        CoatcheckSessionHandler::fromStore($this)?->expectWrite(new Draft($stored, $this->attributes, $base->data, $difference, $this->usage));
        return $stored;
    }

    /** @return list<string> the value of _flash.new; empty with locking or in merge mode, which need no footprint */
    private function extendFootprint(): array
    {
        if (CoatcheckSessionHandler::fromStore($this)?->lockingMode() !== SessionOptions::UNLOCKED) {
            return [];
        }
        return Footprint::find($this->baseline->attributes)->add($this->usage, $this->attributes)->encode($this->attributes);
    }

    /** @param array<mixed> $attributes */
    private function encodeAttributes(array $attributes): string
    {
        /** @psalm-suppress UndefinedThisPropertyFetch Laravel 8 has no JSON sessions */
        return Payload::encode($attributes, $this->serialization ?? null);
    }

    /**
     * @param array<mixed> $attributes
     * @return array<mixed>
     */
    private static function hideFootprint(array $attributes): array
    {
        if (Footprint::findRecord($attributes) !== null) {
            array_shift($attributes['_flash']['new']);
        }
        return $attributes;
    }

    private static function toPath(mixed $key): string
    {
        return match (true) {
            \is_string($key) => $key,
            $key instanceof \BackedEnum => (string) $key->value,
            $key instanceof \UnitEnum => $key->name,
            \is_scalar($key), $key instanceof \Stringable => (string) $key,
            default => Usage::EVERYTHING,
        };
    }
}
