/* This is a generated file, edit the .stub.php file instead.
 * Stub hash: d34c58b8cbe9922f7399b9e243b5975c70ced158 */

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_call, 0, 1, IS_MIXED, 0)
	ZEND_ARG_TYPE_INFO(0, method, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, params, IS_ARRAY, 0, "[]")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, timeoutMs, IS_LONG, 1, "null")
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_end_request, 0, 0, IS_VOID, 0)
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_near_cache_hits, 0, 0, IS_LONG, 0)
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_pipeline, 0, 1, IS_ARRAY, 0)
	ZEND_ARG_TYPE_INFO(0, calls, IS_ARRAY, 0)
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_session_info, 0, 0, IS_ARRAY, 1)
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_session_last_error, 0, 0, IS_STRING, 1)
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_session_handle, 0, 1, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO(0, id, IS_STRING, 0)
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_session_list, 0, 1, IS_ARRAY, 0)
	ZEND_ARG_TYPE_INFO(0, label, IS_STRING, 0)
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_session_end, 0, 2, _IS_BOOL, 0)
	ZEND_ARG_TYPE_INFO(0, label, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO(0, handle, IS_STRING, 0)
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_session_end_others, 0, 1, IS_LONG, 0)
	ZEND_ARG_TYPE_INFO(0, label, IS_STRING, 0)
ZEND_END_ARG_INFO()

#define arginfo_coatcheck_session_end_all arginfo_coatcheck_session_end_others

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_kv_get, 0, 1, IS_STRING, 1)
	ZEND_ARG_TYPE_INFO(0, key, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, bucket, IS_STRING, 0, "\"\"")
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_kv_mget, 0, 1, IS_ARRAY, 0)
	ZEND_ARG_TYPE_INFO(0, keys, IS_ARRAY, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, bucket, IS_STRING, 0, "\"\"")
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_kv_set, 0, 2, _IS_BOOL, 0)
	ZEND_ARG_TYPE_INFO(0, key, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO(0, value, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, ttlSeconds, IS_DOUBLE, 1, "null")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, nx, _IS_BOOL, 0, "false")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, xx, _IS_BOOL, 0, "false")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, ifEqual, IS_STRING, 1, "null")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, keepTtl, _IS_BOOL, 0, "false")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, bucket, IS_STRING, 0, "\"\"")
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_kv_setnx, 0, 2, _IS_BOOL, 0)
	ZEND_ARG_TYPE_INFO(0, key, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO(0, value, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, ttlSeconds, IS_DOUBLE, 1, "null")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, bucket, IS_STRING, 0, "\"\"")
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_kv_getset, 0, 2, IS_STRING, 1)
	ZEND_ARG_TYPE_INFO(0, key, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO(0, value, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, ttlSeconds, IS_DOUBLE, 1, "null")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, bucket, IS_STRING, 0, "\"\"")
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_kv_del, 0, 1, IS_LONG, 0)
	ZEND_ARG_TYPE_MASK(0, keys, MAY_BE_STRING|MAY_BE_ARRAY, NULL)
	ZEND_ARG_VARIADIC_TYPE_INFO(0, otherKeys, IS_STRING, 0)
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_kv_del_if_eq, 0, 2, _IS_BOOL, 0)
	ZEND_ARG_TYPE_INFO(0, key, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO(0, value, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, bucket, IS_STRING, 0, "\"\"")
ZEND_END_ARG_INFO()

#define arginfo_coatcheck_kv_getdel arginfo_coatcheck_kv_get

#define arginfo_coatcheck_kv_exists arginfo_coatcheck_kv_del

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_kv_incr, 0, 1, IS_LONG, 0)
	ZEND_ARG_TYPE_INFO(0, key, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, by, IS_LONG, 0, "1")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, ttlSeconds, IS_DOUBLE, 1, "null")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, bucket, IS_STRING, 0, "\"\"")
ZEND_END_ARG_INFO()

#define arginfo_coatcheck_kv_decr arginfo_coatcheck_kv_incr

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_kv_incr_by, 0, 2, IS_LONG, 0)
	ZEND_ARG_TYPE_INFO(0, key, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO(0, by, IS_LONG, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, ttlSeconds, IS_DOUBLE, 1, "null")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, floor, IS_LONG, 1, "null")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, bucket, IS_STRING, 0, "\"\"")
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_kv_incr_existing, 0, 1, IS_LONG, 1)
	ZEND_ARG_TYPE_INFO(0, key, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, by, IS_LONG, 0, "1")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, floor, IS_LONG, 1, "null")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, bucket, IS_STRING, 0, "\"\"")
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_kv_expire, 0, 2, _IS_BOOL, 0)
	ZEND_ARG_TYPE_INFO(0, key, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO(0, ttlSeconds, IS_DOUBLE, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, bucket, IS_STRING, 0, "\"\"")
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_kv_expire_if_eq, 0, 3, _IS_BOOL, 0)
	ZEND_ARG_TYPE_INFO(0, key, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO(0, value, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO(0, ttlSeconds, IS_DOUBLE, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, bucket, IS_STRING, 0, "\"\"")
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_kv_ttl, 0, 1, IS_LONG, 0)
	ZEND_ARG_TYPE_INFO(0, key, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, bucket, IS_STRING, 0, "\"\"")
ZEND_END_ARG_INFO()

#define arginfo_coatcheck_kv_pttl arginfo_coatcheck_kv_ttl

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_kv_scan, 0, 0, IS_ARRAY, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, prefix, IS_STRING, 0, "\"\"")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, cursor, IS_LONG, 0, "0")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, count, IS_LONG, 0, "1000")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, bucket, IS_STRING, 0, "\"\"")
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_kv_flush, 0, 0, _IS_BOOL, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, bucket, IS_STRING, 0, "\"\"")
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_coatcheck_kv_wait, 0, 3, IS_ARRAY, 1)
	ZEND_ARG_TYPE_INFO(0, key, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO(0, lastVersion, IS_LONG, 0)
	ZEND_ARG_TYPE_INFO(0, timeoutSeconds, IS_DOUBLE, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, bucket, IS_STRING, 0, "\"\"")
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_class_Coatcheck_Exception_getReason, 0, 0, IS_STRING, 0)
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_class_Coatcheck_Exception_getDetails, 0, 0, IS_ARRAY, 0)
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_class_Coatcheck_Exception_isOutcomeUnknown, 0, 0, _IS_BOOL, 0)
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_class_Coatcheck_LockInterface_acquire, 0, 0, IS_LONG, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, waitSeconds, IS_DOUBLE, 0, "30.0")
ZEND_END_ARG_INFO()

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_class_Coatcheck_LockInterface_tryAcquire, 0, 0, _IS_BOOL, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, waitSeconds, IS_DOUBLE, 0, "0.0")
ZEND_END_ARG_INFO()

#define arginfo_class_Coatcheck_LockInterface_release arginfo_coatcheck_end_request

ZEND_BEGIN_ARG_WITH_RETURN_TYPE_INFO_EX(arginfo_class_Coatcheck_LockInterface_run, 0, 1, IS_MIXED, 0)
	ZEND_ARG_TYPE_INFO(0, callback, IS_CALLABLE, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, waitSeconds, IS_DOUBLE, 0, "30.0")
ZEND_END_ARG_INFO()

#define arginfo_class_Coatcheck_LockInterface_isHeld arginfo_class_Coatcheck_Exception_isOutcomeUnknown

#define arginfo_class_Coatcheck_LockInterface_assertHeld arginfo_coatcheck_end_request

#define arginfo_class_Coatcheck_LockInterface_fencingToken arginfo_coatcheck_near_cache_hits

ZEND_BEGIN_ARG_INFO_EX(arginfo_class_Coatcheck_Lock___construct, 0, 0, 1)
	ZEND_ARG_TYPE_INFO(0, name, IS_STRING, 0)
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, shared, _IS_BOOL, 0, "false")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, slots, IS_LONG, 0, "0")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, bucket, IS_STRING, 0, "\"\"")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, workerScoped, _IS_BOOL, 0, "false")
	ZEND_ARG_TYPE_INFO_WITH_DEFAULT_VALUE(0, socket, IS_STRING, 1, "null")
ZEND_END_ARG_INFO()

#define arginfo_class_Coatcheck_Lock_acquire arginfo_class_Coatcheck_LockInterface_acquire

#define arginfo_class_Coatcheck_Lock_tryAcquire arginfo_class_Coatcheck_LockInterface_tryAcquire

#define arginfo_class_Coatcheck_Lock_release arginfo_coatcheck_end_request

#define arginfo_class_Coatcheck_Lock_run arginfo_class_Coatcheck_LockInterface_run

#define arginfo_class_Coatcheck_Lock_isHeld arginfo_class_Coatcheck_Exception_isOutcomeUnknown

#define arginfo_class_Coatcheck_Lock_assertHeld arginfo_coatcheck_end_request

#define arginfo_class_Coatcheck_Lock_fencingToken arginfo_coatcheck_near_cache_hits


ZEND_FUNCTION(coatcheck_call);
ZEND_FUNCTION(coatcheck_end_request);
ZEND_FUNCTION(coatcheck_near_cache_hits);
ZEND_FUNCTION(coatcheck_pipeline);
ZEND_FUNCTION(coatcheck_session_info);
ZEND_FUNCTION(coatcheck_session_last_error);
ZEND_FUNCTION(coatcheck_session_handle);
ZEND_FUNCTION(coatcheck_session_list);
ZEND_FUNCTION(coatcheck_session_end);
ZEND_FUNCTION(coatcheck_session_end_others);
ZEND_FUNCTION(coatcheck_session_end_all);
ZEND_FUNCTION(coatcheck_kv_get);
ZEND_FUNCTION(coatcheck_kv_mget);
ZEND_FUNCTION(coatcheck_kv_set);
ZEND_FUNCTION(coatcheck_kv_setnx);
ZEND_FUNCTION(coatcheck_kv_getset);
ZEND_FUNCTION(coatcheck_kv_del);
ZEND_FUNCTION(coatcheck_kv_del_if_eq);
ZEND_FUNCTION(coatcheck_kv_getdel);
ZEND_FUNCTION(coatcheck_kv_exists);
ZEND_FUNCTION(coatcheck_kv_incr);
ZEND_FUNCTION(coatcheck_kv_decr);
ZEND_FUNCTION(coatcheck_kv_incr_by);
ZEND_FUNCTION(coatcheck_kv_incr_existing);
ZEND_FUNCTION(coatcheck_kv_expire);
ZEND_FUNCTION(coatcheck_kv_expire_if_eq);
ZEND_FUNCTION(coatcheck_kv_ttl);
ZEND_FUNCTION(coatcheck_kv_pttl);
ZEND_FUNCTION(coatcheck_kv_scan);
ZEND_FUNCTION(coatcheck_kv_flush);
ZEND_FUNCTION(coatcheck_kv_wait);
ZEND_METHOD(Coatcheck_Exception, getReason);
ZEND_METHOD(Coatcheck_Exception, getDetails);
ZEND_METHOD(Coatcheck_Exception, isOutcomeUnknown);
ZEND_METHOD(Coatcheck_Lock, __construct);
ZEND_METHOD(Coatcheck_Lock, acquire);
ZEND_METHOD(Coatcheck_Lock, tryAcquire);
ZEND_METHOD(Coatcheck_Lock, release);
ZEND_METHOD(Coatcheck_Lock, run);
ZEND_METHOD(Coatcheck_Lock, isHeld);
ZEND_METHOD(Coatcheck_Lock, assertHeld);
ZEND_METHOD(Coatcheck_Lock, fencingToken);


static const zend_function_entry ext_functions[] = {
	ZEND_FE(coatcheck_call, arginfo_coatcheck_call)
	ZEND_FE(coatcheck_end_request, arginfo_coatcheck_end_request)
	ZEND_FE(coatcheck_near_cache_hits, arginfo_coatcheck_near_cache_hits)
	ZEND_FE(coatcheck_pipeline, arginfo_coatcheck_pipeline)
	ZEND_FE(coatcheck_session_info, arginfo_coatcheck_session_info)
	ZEND_FE(coatcheck_session_last_error, arginfo_coatcheck_session_last_error)
	ZEND_FE(coatcheck_session_handle, arginfo_coatcheck_session_handle)
	ZEND_FE(coatcheck_session_list, arginfo_coatcheck_session_list)
	ZEND_FE(coatcheck_session_end, arginfo_coatcheck_session_end)
	ZEND_FE(coatcheck_session_end_others, arginfo_coatcheck_session_end_others)
	ZEND_FE(coatcheck_session_end_all, arginfo_coatcheck_session_end_all)
	ZEND_FE(coatcheck_kv_get, arginfo_coatcheck_kv_get)
	ZEND_FE(coatcheck_kv_mget, arginfo_coatcheck_kv_mget)
	ZEND_FE(coatcheck_kv_set, arginfo_coatcheck_kv_set)
	ZEND_FE(coatcheck_kv_setnx, arginfo_coatcheck_kv_setnx)
	ZEND_FE(coatcheck_kv_getset, arginfo_coatcheck_kv_getset)
	ZEND_FE(coatcheck_kv_del, arginfo_coatcheck_kv_del)
	ZEND_FE(coatcheck_kv_del_if_eq, arginfo_coatcheck_kv_del_if_eq)
	ZEND_FE(coatcheck_kv_getdel, arginfo_coatcheck_kv_getdel)
	ZEND_FE(coatcheck_kv_exists, arginfo_coatcheck_kv_exists)
	ZEND_FE(coatcheck_kv_incr, arginfo_coatcheck_kv_incr)
	ZEND_FE(coatcheck_kv_decr, arginfo_coatcheck_kv_decr)
	ZEND_FE(coatcheck_kv_incr_by, arginfo_coatcheck_kv_incr_by)
	ZEND_FE(coatcheck_kv_incr_existing, arginfo_coatcheck_kv_incr_existing)
	ZEND_FE(coatcheck_kv_expire, arginfo_coatcheck_kv_expire)
	ZEND_FE(coatcheck_kv_expire_if_eq, arginfo_coatcheck_kv_expire_if_eq)
	ZEND_FE(coatcheck_kv_ttl, arginfo_coatcheck_kv_ttl)
	ZEND_FE(coatcheck_kv_pttl, arginfo_coatcheck_kv_pttl)
	ZEND_FE(coatcheck_kv_scan, arginfo_coatcheck_kv_scan)
	ZEND_FE(coatcheck_kv_flush, arginfo_coatcheck_kv_flush)
	ZEND_FE(coatcheck_kv_wait, arginfo_coatcheck_kv_wait)
	ZEND_FE_END
};


static const zend_function_entry class_Coatcheck_ExceptionInterface_methods[] = {
	ZEND_FE_END
};


static const zend_function_entry class_Coatcheck_Exception_methods[] = {
	ZEND_ME(Coatcheck_Exception, getReason, arginfo_class_Coatcheck_Exception_getReason, ZEND_ACC_PUBLIC)
	ZEND_ME(Coatcheck_Exception, getDetails, arginfo_class_Coatcheck_Exception_getDetails, ZEND_ACC_PUBLIC)
	ZEND_ME(Coatcheck_Exception, isOutcomeUnknown, arginfo_class_Coatcheck_Exception_isOutcomeUnknown, ZEND_ACC_PUBLIC)
	ZEND_FE_END
};


static const zend_function_entry class_Coatcheck_ConnectionException_methods[] = {
	ZEND_FE_END
};


static const zend_function_entry class_Coatcheck_TimeoutException_methods[] = {
	ZEND_FE_END
};


static const zend_function_entry class_Coatcheck_BusyException_methods[] = {
	ZEND_FE_END
};


static const zend_function_entry class_Coatcheck_RefusedException_methods[] = {
	ZEND_FE_END
};


static const zend_function_entry class_Coatcheck_OutcomeUnknownException_methods[] = {
	ZEND_FE_END
};


static const zend_function_entry class_Coatcheck_TooLargeException_methods[] = {
	ZEND_FE_END
};


static const zend_function_entry class_Coatcheck_ProtocolException_methods[] = {
	ZEND_FE_END
};


static const zend_function_entry class_Coatcheck_UnavailableException_methods[] = {
	ZEND_FE_END
};


static const zend_function_entry class_Coatcheck_LockTimeoutException_methods[] = {
	ZEND_FE_END
};


static const zend_function_entry class_Coatcheck_LockLostException_methods[] = {
	ZEND_FE_END
};


static const zend_function_entry class_Coatcheck_LockInterface_methods[] = {
	ZEND_ABSTRACT_ME_WITH_FLAGS(Coatcheck_LockInterface, acquire, arginfo_class_Coatcheck_LockInterface_acquire, ZEND_ACC_PUBLIC|ZEND_ACC_ABSTRACT)
	ZEND_ABSTRACT_ME_WITH_FLAGS(Coatcheck_LockInterface, tryAcquire, arginfo_class_Coatcheck_LockInterface_tryAcquire, ZEND_ACC_PUBLIC|ZEND_ACC_ABSTRACT)
	ZEND_ABSTRACT_ME_WITH_FLAGS(Coatcheck_LockInterface, release, arginfo_class_Coatcheck_LockInterface_release, ZEND_ACC_PUBLIC|ZEND_ACC_ABSTRACT)
	ZEND_ABSTRACT_ME_WITH_FLAGS(Coatcheck_LockInterface, run, arginfo_class_Coatcheck_LockInterface_run, ZEND_ACC_PUBLIC|ZEND_ACC_ABSTRACT)
	ZEND_ABSTRACT_ME_WITH_FLAGS(Coatcheck_LockInterface, isHeld, arginfo_class_Coatcheck_LockInterface_isHeld, ZEND_ACC_PUBLIC|ZEND_ACC_ABSTRACT)
	ZEND_ABSTRACT_ME_WITH_FLAGS(Coatcheck_LockInterface, assertHeld, arginfo_class_Coatcheck_LockInterface_assertHeld, ZEND_ACC_PUBLIC|ZEND_ACC_ABSTRACT)
	ZEND_ABSTRACT_ME_WITH_FLAGS(Coatcheck_LockInterface, fencingToken, arginfo_class_Coatcheck_LockInterface_fencingToken, ZEND_ACC_PUBLIC|ZEND_ACC_ABSTRACT)
	ZEND_FE_END
};


static const zend_function_entry class_Coatcheck_Lock_methods[] = {
	ZEND_ME(Coatcheck_Lock, __construct, arginfo_class_Coatcheck_Lock___construct, ZEND_ACC_PUBLIC)
	ZEND_ME(Coatcheck_Lock, acquire, arginfo_class_Coatcheck_Lock_acquire, ZEND_ACC_PUBLIC)
	ZEND_ME(Coatcheck_Lock, tryAcquire, arginfo_class_Coatcheck_Lock_tryAcquire, ZEND_ACC_PUBLIC)
	ZEND_ME(Coatcheck_Lock, release, arginfo_class_Coatcheck_Lock_release, ZEND_ACC_PUBLIC)
	ZEND_ME(Coatcheck_Lock, run, arginfo_class_Coatcheck_Lock_run, ZEND_ACC_PUBLIC)
	ZEND_ME(Coatcheck_Lock, isHeld, arginfo_class_Coatcheck_Lock_isHeld, ZEND_ACC_PUBLIC)
	ZEND_ME(Coatcheck_Lock, assertHeld, arginfo_class_Coatcheck_Lock_assertHeld, ZEND_ACC_PUBLIC)
	ZEND_ME(Coatcheck_Lock, fencingToken, arginfo_class_Coatcheck_Lock_fencingToken, ZEND_ACC_PUBLIC)
	ZEND_FE_END
};

static zend_class_entry *register_class_Coatcheck_ExceptionInterface(zend_class_entry *class_entry_Throwable)
{
	zend_class_entry ce, *class_entry;

	INIT_NS_CLASS_ENTRY(ce, "Coatcheck", "ExceptionInterface", class_Coatcheck_ExceptionInterface_methods);
	class_entry = zend_register_internal_interface(&ce);
	zend_class_implements(class_entry, 1, class_entry_Throwable);

	return class_entry;
}

static zend_class_entry *register_class_Coatcheck_Exception(zend_class_entry *class_entry_RuntimeException, zend_class_entry *class_entry_Coatcheck_ExceptionInterface)
{
	zend_class_entry ce, *class_entry;

	INIT_NS_CLASS_ENTRY(ce, "Coatcheck", "Exception", class_Coatcheck_Exception_methods);
	class_entry = zend_register_internal_class_ex(&ce, class_entry_RuntimeException);
	zend_class_implements(class_entry, 1, class_entry_Coatcheck_ExceptionInterface);

	zval property_reason_default_value;
	ZVAL_EMPTY_STRING(&property_reason_default_value);
	zend_string *property_reason_name = zend_string_init("reason", sizeof("reason") - 1, 1);
	zend_declare_typed_property(class_entry, property_reason_name, &property_reason_default_value, ZEND_ACC_PROTECTED, NULL, (zend_type) ZEND_TYPE_INIT_MASK(MAY_BE_STRING));
	zend_string_release(property_reason_name);

	zval property_details_default_value;
	ZVAL_EMPTY_ARRAY(&property_details_default_value);
	zend_string *property_details_name = zend_string_init("details", sizeof("details") - 1, 1);
	zend_declare_typed_property(class_entry, property_details_name, &property_details_default_value, ZEND_ACC_PROTECTED, NULL, (zend_type) ZEND_TYPE_INIT_MASK(MAY_BE_ARRAY));
	zend_string_release(property_details_name);

	zval property_outcomeUnknown_default_value;
	ZVAL_FALSE(&property_outcomeUnknown_default_value);
	zend_string *property_outcomeUnknown_name = zend_string_init("outcomeUnknown", sizeof("outcomeUnknown") - 1, 1);
	zend_declare_typed_property(class_entry, property_outcomeUnknown_name, &property_outcomeUnknown_default_value, ZEND_ACC_PROTECTED, NULL, (zend_type) ZEND_TYPE_INIT_MASK(MAY_BE_BOOL));
	zend_string_release(property_outcomeUnknown_name);

	return class_entry;
}

static zend_class_entry *register_class_Coatcheck_ConnectionException(zend_class_entry *class_entry_Coatcheck_Exception)
{
	zend_class_entry ce, *class_entry;

	INIT_NS_CLASS_ENTRY(ce, "Coatcheck", "ConnectionException", class_Coatcheck_ConnectionException_methods);
	class_entry = zend_register_internal_class_ex(&ce, class_entry_Coatcheck_Exception);

	return class_entry;
}

static zend_class_entry *register_class_Coatcheck_TimeoutException(zend_class_entry *class_entry_Coatcheck_Exception)
{
	zend_class_entry ce, *class_entry;

	INIT_NS_CLASS_ENTRY(ce, "Coatcheck", "TimeoutException", class_Coatcheck_TimeoutException_methods);
	class_entry = zend_register_internal_class_ex(&ce, class_entry_Coatcheck_Exception);

	return class_entry;
}

static zend_class_entry *register_class_Coatcheck_BusyException(zend_class_entry *class_entry_Coatcheck_Exception)
{
	zend_class_entry ce, *class_entry;

	INIT_NS_CLASS_ENTRY(ce, "Coatcheck", "BusyException", class_Coatcheck_BusyException_methods);
	class_entry = zend_register_internal_class_ex(&ce, class_entry_Coatcheck_Exception);

	return class_entry;
}

static zend_class_entry *register_class_Coatcheck_RefusedException(zend_class_entry *class_entry_Coatcheck_Exception)
{
	zend_class_entry ce, *class_entry;

	INIT_NS_CLASS_ENTRY(ce, "Coatcheck", "RefusedException", class_Coatcheck_RefusedException_methods);
	class_entry = zend_register_internal_class_ex(&ce, class_entry_Coatcheck_Exception);

	return class_entry;
}

static zend_class_entry *register_class_Coatcheck_OutcomeUnknownException(zend_class_entry *class_entry_Coatcheck_Exception)
{
	zend_class_entry ce, *class_entry;

	INIT_NS_CLASS_ENTRY(ce, "Coatcheck", "OutcomeUnknownException", class_Coatcheck_OutcomeUnknownException_methods);
	class_entry = zend_register_internal_class_ex(&ce, class_entry_Coatcheck_Exception);

	return class_entry;
}

static zend_class_entry *register_class_Coatcheck_TooLargeException(zend_class_entry *class_entry_Coatcheck_Exception)
{
	zend_class_entry ce, *class_entry;

	INIT_NS_CLASS_ENTRY(ce, "Coatcheck", "TooLargeException", class_Coatcheck_TooLargeException_methods);
	class_entry = zend_register_internal_class_ex(&ce, class_entry_Coatcheck_Exception);

	return class_entry;
}

static zend_class_entry *register_class_Coatcheck_ProtocolException(zend_class_entry *class_entry_Coatcheck_Exception)
{
	zend_class_entry ce, *class_entry;

	INIT_NS_CLASS_ENTRY(ce, "Coatcheck", "ProtocolException", class_Coatcheck_ProtocolException_methods);
	class_entry = zend_register_internal_class_ex(&ce, class_entry_Coatcheck_Exception);

	return class_entry;
}

static zend_class_entry *register_class_Coatcheck_UnavailableException(zend_class_entry *class_entry_Coatcheck_Exception)
{
	zend_class_entry ce, *class_entry;

	INIT_NS_CLASS_ENTRY(ce, "Coatcheck", "UnavailableException", class_Coatcheck_UnavailableException_methods);
	class_entry = zend_register_internal_class_ex(&ce, class_entry_Coatcheck_Exception);

	return class_entry;
}

static zend_class_entry *register_class_Coatcheck_LockTimeoutException(zend_class_entry *class_entry_Coatcheck_BusyException)
{
	zend_class_entry ce, *class_entry;

	INIT_NS_CLASS_ENTRY(ce, "Coatcheck", "LockTimeoutException", class_Coatcheck_LockTimeoutException_methods);
	class_entry = zend_register_internal_class_ex(&ce, class_entry_Coatcheck_BusyException);

	return class_entry;
}

static zend_class_entry *register_class_Coatcheck_LockLostException(zend_class_entry *class_entry_Coatcheck_Exception)
{
	zend_class_entry ce, *class_entry;

	INIT_NS_CLASS_ENTRY(ce, "Coatcheck", "LockLostException", class_Coatcheck_LockLostException_methods);
	class_entry = zend_register_internal_class_ex(&ce, class_entry_Coatcheck_Exception);

	return class_entry;
}

static zend_class_entry *register_class_Coatcheck_LockInterface(void)
{
	zend_class_entry ce, *class_entry;

	INIT_NS_CLASS_ENTRY(ce, "Coatcheck", "LockInterface", class_Coatcheck_LockInterface_methods);
	class_entry = zend_register_internal_interface(&ce);

	return class_entry;
}

static zend_class_entry *register_class_Coatcheck_Lock(zend_class_entry *class_entry_Coatcheck_LockInterface)
{
	zend_class_entry ce, *class_entry;

	INIT_NS_CLASS_ENTRY(ce, "Coatcheck", "Lock", class_Coatcheck_Lock_methods);
	class_entry = zend_register_internal_class_ex(&ce, NULL);
	class_entry->ce_flags |= ZEND_ACC_FINAL|ZEND_ACC_NOT_SERIALIZABLE;
	zend_class_implements(class_entry, 1, class_entry_Coatcheck_LockInterface);

	return class_entry;
}
