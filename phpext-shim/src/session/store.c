#include "src/session/store.h"
#include "zend_exceptions.h"

/* The function in the stack frame of coat_execute_catching(). It is static, because a profiler may
 * keep the pointer. */
static zend_function coat_frame_function = {.type = ZEND_INTERNAL_FUNCTION};

/* What error_get_last() returns. */
typedef struct {
	int type;
	zend_string *message;
	zend_string *file;
	int line;
} coat_last_error;

void coat_store_startup(void)
{
	coat_frame_function.common.function_name = zend_string_init_interned(ZEND_STRL("coatcheck_migration"), true);
}

void coat_replace_string(zend_string **target, zend_string *value)
{
	if (*target) {
		zend_string_release(*target);
	}
	*target = value;
}

/* A handler that cannot touch has PHP's placeholder, which does nothing. */
static bool coat_can_touch(const ps_module *module)
{
	return module->s_update_timestamp && module->s_update_timestamp != php_session_update_timestamp;
}

bool coat_store_execute(coat_store *store, coat_store_call *call)
{
	const ps_module *module = store->module;
	void **mod_data = &store->mod_data;

	switch (call->action) {
		case COAT_STORE_OPEN:
			*mod_data = NULL;
			store->is_open = module->s_open(mod_data, call->save_path, call->session_name) == SUCCESS;
			return store->is_open;
		case COAT_STORE_CLOSE:
			store->is_open = false;
			return module->s_close(mod_data) == SUCCESS;
		case COAT_STORE_READ:
			return module->s_read(mod_data, call->id, &call->data, call->maxlifetime) == SUCCESS;
		case COAT_STORE_TOUCH:
			if (coat_can_touch(module)) {
				return module->s_update_timestamp(mod_data, call->id, call->data, call->maxlifetime) == SUCCESS;
			}
			ZEND_FALLTHROUGH;
		case COAT_STORE_WRITE:
			return module->s_write(mod_data, call->id, call->data, call->maxlifetime) == SUCCESS;
		case COAT_STORE_DESTROY:
			return module->s_destroy(mod_data, call->id) == SUCCESS;
		case COAT_STORE_GC:
			return module->s_gc(mod_data, call->maxlifetime, &call->deleted_count) != FAILURE;
	}
	return false;
}

static zend_string *coat_get_exception_message(zend_object *exception)
{
	zval scratch;

	return zval_get_string(
		zend_read_property_ex(exception->ce, exception, ZSTR_KNOWN(ZEND_STR_MESSAGE), true, &scratch));
}

/* Catches an exception, and leaves its message as that of the last error. No script is running during
 * the final write, and PHP turns an exception without a stack frame into a fatal error. */
static bool coat_execute_catching(coat_store *store, coat_store_call *call)
{
	zend_execute_data frame = {.func = &coat_frame_function};
	zend_execute_data *caller = EG(current_execute_data);
	zend_object *pending = EG(exception);
	bool has_succeeded;

	EG(exception) = NULL;
	EG(current_execute_data) = caller ? caller : &frame;
	has_succeeded = coat_store_execute(store, call);
	if (EG(exception)) {
		coat_replace_string(&PG(last_error_message), coat_get_exception_message(EG(exception)));
		zend_clear_exception();
	}
	EG(current_execute_data) = caller;
	EG(exception) = pending;
	return has_succeeded;
}

/* Transfers the ownership of the strings in both directions. */
static coat_last_error coat_swap_last_error(coat_last_error next)
{
	coat_last_error previous = {
		.type = PG(last_error_type),
		.message = PG(last_error_message),
		.file = PG(last_error_file),
		.line = PG(last_error_lineno),
	};

	PG(last_error_type) = next.type;
	PG(last_error_message) = next.message;
	PG(last_error_file) = next.file;
	PG(last_error_lineno) = next.line;
	return previous;
}

bool coat_store_execute_quietly(coat_store *store, coat_store_call *call, zend_string **cause)
{
	int reported_levels = EG(error_reporting);
	int handled_levels = EG(user_error_handler_error_reporting);
	coat_last_error of_application = coat_swap_last_error((coat_last_error){0});
	coat_last_error of_store;
	volatile bool has_succeeded = false;
	volatile bool has_returned = false;

	EG(error_reporting) &= E_FATAL_ERRORS;
	EG(user_error_handler_error_reporting) = 0;
	zend_try
	{
		/* coatcheck never throws, so an exception during its wait is from a signal handler. */
		bool may_throw = store->module != &coat_session_module;

		has_succeeded = may_throw ? coat_execute_catching(store, call) : coat_store_execute(store, call);
		has_returned = true;
	}
	zend_end_try();
	EG(error_reporting) = reported_levels;
	EG(user_error_handler_error_reporting) = handled_levels;
	if (!has_returned) { /* the fatal error remains the last one */
		coat_replace_string(&of_application.message, NULL);
		coat_replace_string(&of_application.file, NULL);
		zend_bailout();
	}
	of_store = coat_swap_last_error(of_application);
	coat_replace_string(&of_store.file, NULL);
	*cause = of_store.message;
	return has_succeeded;
}
